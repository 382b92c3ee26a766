"""The asyncio backend. It also works with compatible loops such as uvloop.

To suspend a task, we have it await an `asyncio.Future`. To wait for I/O, we register the connection's epoll
object with the loop, and leave it registered between waits. If the epoll object becomes readable while no
task is waiting, we unregister it until the next wait.

asyncio can throw `CancelledError` into a task that has been woken but has not run yet. So even if a future
has completed, the code here never assumes that awaiting it will return normally.
"""

from __future__ import annotations

import contextlib
import contextvars
import select
import sys
import types
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Generator, Hashable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self

from .._util.exception_groups import reraise
from .asyncio_isolation import call_isolated, delivered_requests, withdraw_own_request
from .backend_protocol import INFINITY, Event, TaskGroup
from .borrowed import BorrowedModule
from .event import SuspendingEvent
from .polling import TemporaryEpoll

if TYPE_CHECKING:
    import asyncio

    from _typeshed import HasFileno
else:
    asyncio = BorrowedModule("asyncio")

_POLL_INTERVAL: Final = 0.02
"""How often `wait_for_any` polls if the process is out of file descriptors, in seconds."""

_ANYIO_CANCEL_MESSAGE: Final = "cancel scope"
"""Part of the message by which anyio recognizes its own `CancelledError`."""


class _Scope:
    """A cancel scope for asyncio.

    Like `asyncio.timeout`, it pairs each `Task.cancel` with a `Task.uncancel`.
    """

    def __init__(self, seconds: float) -> None:
        self.cancelled_caught = False
        self._expired = False
        self._seconds = seconds
        self._timer: asyncio.TimerHandle | None = None

    def __enter__(self) -> Self:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("this coroutine must be awaited inside an asyncio task")
        self._task = task
        self._cancelling = delivered_requests(task)
        """The number of cancellation requests that were delivered before this scope was entered."""
        self._context = contextvars.copy_context()
        """Attributes our request to the code that entered the scope; see `asyncio_isolation`."""
        if self._seconds < INFINITY:
            self._timer = asyncio.get_running_loop().call_later(max(0, self._seconds), self._expire)
        return self

    def cancel(self) -> None:
        """Cancel the code inside this scope as soon as it yields to the event loop."""
        # A reader callback calls this in every turn of the loop, so it must not postpone the cancellation.
        loop = self._task.get_loop()
        if not loop.is_closed():
            loop.call_soon(self._expire, context=self._context)

    def _expire(self) -> None:
        if self._task.cancelling() > self._cancelling:
            # Someone else has just cancelled the task. Cancelling it again before it runs would erase the
            # message by which anyio recognizes its own `CancelledError`.
            self._timer = asyncio.get_running_loop().call_later(0, self._cancel_task)
        else:
            self._cancel_task()

    def _cancel_task(self) -> None:
        if not self._expired:
            self._expired = True
            self._task.cancel()

    def __exit__(self, exc_type: type[BaseException] | None, *_: object) -> bool:
        if self._timer is not None:
            self._timer.cancel()
        if self._expired and withdraw_own_request(self._task) <= self._cancelling:
            self.cancelled_caught = exc_type is asyncio.CancelledError
        self._expired = True  # ignore cancel() calls after the block has exited
        return self.cancelled_caught


_postponing_tasks: Final[weakref.WeakKeyDictionary[asyncio.Task[Any], int]] = weakref.WeakKeyDictionary()
"""The tasks that have postponed a cancellation, and haven't yielded to the event loop since. The values are
their `_cancelling`, because the next step of a cleanup may have to postpone the same cancellation again."""


class _PostponedCancellation:
    """Catches a `CancelledError`, and cancels the task again when it next yields to the event loop.

    asyncio delivers a cancellation only once. Without the second request, a caller that handles the error in
    flight would keep running.
    """

    def __init__(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._task = task
        self._cancelling = _postponing_tasks.get(task, task.cancelling())
        """The number of cancellation requests that we are not responsible for."""

    def __enter__(self) -> None:
        self._is_cancelled_already = isinstance(sys.exception(), asyncio.CancelledError)

    def __exit__(self, exc_type: object, error: BaseException | None, traceback: object) -> bool:
        if self._is_cancelled_already or not isinstance(error, asyncio.CancelledError):
            return False
        self.postpone(error)
        return True

    def postpone(self, error: asyncio.CancelledError) -> None:
        loop = self._task.get_loop()
        loop.call_soon(_postponing_tasks.pop, self._task, None)
        # anyio repeats its own cancellations, and ours would break through its shields.
        if _ANYIO_CANCEL_MESSAGE not in str(error):
            # The request may have been made before the block, and delivered inside it.
            self._cancelling = min(self._cancelling, self._task.cancelling() - 1)
            loop.call_soon(self._cancel_again, *error.args[:1])
        _postponing_tasks[self._task] = self._cancelling

    def _cancel_again(self, message: object = None) -> None:
        # A timeout withdraws its request when the error leaves its block.
        if self._task.cancelling() > self._cancelling and self._task.cancel(message):
            self._task.uncancel()  # the request has been counted already


def _complete(future: asyncio.Future[None]) -> None:
    # A program may close its loop while tasks are still waiting. Nothing can wake them any more.
    if not future.done() and not future.get_loop().is_closed():
        future.set_result(None)


class _Lock:
    """Like `asyncio.Lock`, but a task can be destroyed while it holds the lock."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()

    async def __aenter__(self) -> None:
        await self._lock.acquire()

    async def __aexit__(self, *exc_info: object) -> None:
        with contextlib.suppress(RuntimeError):  # the next waiter's loop is closed
            self._lock.release()


class _Tasks:
    """A task group that can be cancelled. If it fails, the caller gets its errors, and then any cancellation.

    A failing `asyncio.TaskGroup` would repeat even a cancellation that the program has caught.

    This is not an async generator, because `shutdown_asyncgens` would close it while its task is pending.
    """

    def __init__(self) -> None:
        self._scope = _Scope(INFINITY)
        self._postponement = _PostponedCancellation()
        self._children: set[asyncio.Task[Any]] = set()
        self._errors: list[BaseException] = []
        self._is_cancelled = False

    async def __aenter__(self) -> TaskGroup:
        self._scope.__enter__()
        return self._start, self._cancel

    def _start[*Args](self, function: Callable[[*Args], Coroutine[Any, Any, Any]], *args: *Args) -> None:
        child = asyncio.create_task(function(*args))
        self._children.add(child)
        child.add_done_callback(self._on_child_exit)

    def _on_child_exit(self, child: asyncio.Task[Any]) -> None:
        self._children.remove(child)
        error = None if child.cancelled() else child.exception()
        if error is not None:
            self._errors.append(error)
            self._cancel()

    def _cancel(self) -> None:
        if self._is_cancelled:
            return  # a second request would interrupt the children's cleanup
        self._is_cancelled = True
        self._scope.cancel()
        for child in self._children:
            child.cancel()

    async def __aexit__(
        self, exc_type: type[BaseException] | None, error: BaseException | None, traceback: object
    ) -> bool:
        if exc_type is GeneratorExit:
            return False  # the task is being destroyed, and can't wait for its children

        # After the scope has exited, every cancellation is the caller's.
        cancellation = None
        is_caught = self._scope.__exit__(exc_type)
        if error is not None and not is_caught:
            self._cancel()
            if isinstance(error, asyncio.CancelledError):
                cancellation = error
            else:
                self._errors.append(error)

        while self._children:
            try:
                await asyncio.wait(self._children)
            except asyncio.CancelledError as later:
                self._cancel()
                cancellation = cancellation or later

        if self._errors:
            self._raise_errors(cancellation)
        if cancellation is not None:
            reraise(cancellation)
        return is_caught

    def _raise_errors(self, cancellation: asyncio.CancelledError | None) -> NoReturn:
        for error in self._errors:
            if isinstance(error, KeyboardInterrupt | SystemExit):
                reraise(error)  # asyncio doesn't recognize these in a group
        if cancellation is not None:
            self._postponement.postpone(cancellation)
        raise BaseExceptionGroup("errors in a task group", self._errors) from None


class _Edges:
    """Waits on a connection's epoll object by registering it with the asyncio loop."""

    def __init__(self, epoll: select.epoll) -> None:
        self._epoll = epoll
        self._loop: asyncio.AbstractEventLoop | None = None
        """The loop that the epoll object is registered with."""
        self._edge: asyncio.Future[None] | None = None

    async def wait(self, seconds: float | None) -> None:
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._unregister()
            loop.add_reader(self._epoll.fileno(), self._on_edge)
            self._loop = loop
        edge = self._edge = loop.create_future()
        timer = None if seconds is None else loop.call_later(seconds, self.interrupt)
        try:
            await edge
        finally:
            self._edge = None
            if timer is not None:
                timer.cancel()

    def _on_edge(self) -> None:
        if self._edge is None:
            # No task is waiting. The epoll object stays readable until a task polls it, so the loop would
            # spin if we left it registered.
            self._unregister()
        else:
            _complete(self._edge)

    def interrupt(self) -> None:
        if self._edge is not None:
            _complete(self._edge)

    def close(self) -> None:
        self._unregister()

    def _unregister(self) -> None:
        if self._loop is not None and not self._loop.is_closed():
            self._loop.remove_reader(self._epoll.fileno())
        self._loop = None


@contextlib.contextmanager
def _on_activity(connections: Sequence[Any], callback: Callable[[], None]) -> Iterator[None]:
    """Call `callback` when a connection may have news."""
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as cleanup:
        for connection in connections:
            # Another task may consume the connection's epoll event before we see it.
            cleanup.enter_context(connection._notify_on_activity(callback))
        try:
            # The loop allows only one reader per file descriptor, and `_Edges` may have registered one.
            epoll = cleanup.enter_context(contextlib.closing(TemporaryEpoll()))
            for connection in connections:
                epoll.register(connection.epoll.fileno(), select.EPOLLIN)
            loop.add_reader(epoll.fileno(), callback)
            cleanup.callback(loop.remove_reader, epoll.fileno())
        except OSError:
            cleanup.callback(loop.call_later(_POLL_INTERVAL, callback).cancel)
        yield


_enclosing_shields: Final = contextvars.ContextVar[tuple[object, ...]]("enclosing_shields", default=())


def _define_shielded_task() -> Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]:
    """Return the class of shielded tasks. Its base class doesn't exist until the program imports asyncio."""

    class ShieldedTask(asyncio.Task[None]):
        """A task that can only be cancelled by its own code, for example by its own timeouts.

        `asyncio.shield` is not enough: `asyncio.run` and many shutdown handlers cancel every task directly.
        We use a context variable to tell whether a `cancel()` call comes from the task's own code. This also
        covers the task's callbacks and child tasks, because they inherit its context.
        """

        def __init__(self, coroutine: Coroutine[Any, Any, None]) -> None:
            self._shield = object()
            context = contextvars.copy_context()
            context.run(_enclosing_shields.set, (*_enclosing_shields.get(), self._shield))
            super().__init__(coroutine, context=context)

        def cancel(self, msg: Any = None) -> bool:
            if self._shield not in _enclosing_shields.get():
                return False
            return super().cancel(msg)

    return ShieldedTask


class AsyncioBackend:
    """The asyncio implementation of `Backend`."""

    name: Final = "asyncio"
    edges: Final = _Edges
    lock: Final = _Lock
    tasks: Final = _Tasks
    postpone_cancellation: Final = _PostponedCancellation
    unlocked: Final = contextlib.nullcontext
    resume = staticmethod(_complete)

    def __init__(self) -> None:
        self._shielded_task = _define_shielded_task()

    def event(self) -> SuspendingEvent:
        return SuspendingEvent(self)

    def current_task(self) -> Hashable:
        return asyncio.current_task()

    def closable_loop(self) -> asyncio.AbstractEventLoop | None:
        return asyncio._get_running_loop()

    def current_time(self) -> float:
        return asyncio.get_running_loop().time()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @types.coroutine
    def checkpoint(self) -> Generator[None]:
        yield  # equivalent to asyncio.sleep(0)

    let_others_run = checkpoint

    async def checkpoint_if_cancelled(self) -> None:
        # asyncio has no way to check for cancellation without yielding to the event loop. All we can do here
        # is check that the loop is running.
        asyncio.get_running_loop()

    def move_on_after(self, seconds: float) -> _Scope:
        return _Scope(seconds)

    async def shielded(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        postpone_cancellation = _PostponedCancellation()
        task = self._shielded_task(function())
        cancelled = None
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError as error:
                cancelled = error
        if cancelled is not None and not task.cancelled():
            if task.exception() is None:
                raise cancelled
            with postpone_cancellation:
                raise cancelled
        task.result()

    async def isolated[Result](self, function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        return await call_isolated(function)

    def call_protected[*Args](self, function: Callable[[*Args], None], /, *args: *Args) -> None:
        function(*args)

    def await_protected[*Args, Result](
        self, function: Callable[[*Args], Awaitable[Result]], /, *args: *Args
    ) -> Awaitable[Result]:
        return function(*args)

    def is_error_in_flight(self) -> bool:
        # asyncio delivers a cancellation with `throw`, which resumes only the innermost coroutine. Until the
        # task is resumed again, `sys.exception` doesn't see the exceptions that its callers are handling.
        return sys.exception() is not None or asyncio.current_task() in _postponing_tasks

    async def wait_readable(self, sock: HasFileno) -> None:
        loop = asyncio.get_running_loop()
        await self._wait_for(sock, loop.add_reader, loop.remove_reader)

    async def wait_writable(self, sock: HasFileno) -> None:
        loop = asyncio.get_running_loop()
        await self._wait_for(sock, loop.add_writer, loop.remove_writer)

    async def _wait_for(self, sock: HasFileno, add: Callable[..., Any], remove: Callable[[int], Any]) -> None:
        fd = sock.fileno()
        future = asyncio.get_running_loop().create_future()
        add(fd, _complete, future)
        try:
            await future
        finally:
            remove(fd)

    async def suspend(self, waiter: Any, suspended: dict[Any, Any]) -> None:
        suspended[waiter] = future = asyncio.get_running_loop().create_future()
        try:
            await future
        except BaseException:
            # The entry is already gone if the task was woken just before it was cancelled.
            suspended.pop(waiter, None)
            raise

    async def wait_for_any(self, connections: Sequence[Any], interrupt: Event | None) -> None:
        # Child tasks would delay a cancellation by several turns of the loop. And if a `TaskGroup` is
        # cancelled while it exits, it can lose the caller's `CancelledError` or raise one of its own.
        if interrupt is None:
            interrupt = asyncio.Event()
        while not interrupt.is_set() and not any(connection.has_news() for connection in connections):
            with _Scope(INFINITY) as scope, _on_activity(connections, scope.cancel):
                await interrupt.wait()

    def closing(self, file: Any) -> None:
        with contextlib.suppress(RuntimeError):
            asyncio.get_running_loop().remove_reader(file)
