"""The backend for programs without an event loop.

Under this backend, a coroutine that has to wait blocks the calling thread instead of yielding, so a single
`send()` runs it to completion. When a deadline passes, `DeadlinePassed` propagates to the scope that set it,
like a cancellation under trio.

Threads that pass the same `RunLock` to `run_blocking` behave like the tasks of one event loop. Signal
handlers are different. If a signal interrupts a call, that call cannot continue until the handler returns, so
the handler must never wait for it. The handler may close the connection, but any other operation on that
connection raises `Busy`.
"""

from __future__ import annotations

import contextlib
import select
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, Final, Self

from ..errors import BadHandle, Busy, Timeout, is_system_error
from .backend import BLOCKING_RUNS, NO_LOOP, BlockingRun
from .backend_protocol import INFINITY, Edges, Event, TaskGroup
from .event import SuspendingEvent
from .forking import notice_fork
from .polling import OneShotFlag, PollableFlag, new_poller
from .run_lock import RunLock

if TYPE_CHECKING:
    from _typeshed import HasFileno

__all__ = ["BlockingBackend", "DeadlinePassed", "RunLock", "close_blocking", "run_blocking", "timeout_error"]


_MAX_WAIT: Final = 86400.0
"""The maximum duration of a single wait, in seconds. poll(2) accepts at most 2**31 milliseconds."""

_POLL_INTERVAL: Final = 0.005
"""How often to poll, in seconds, when no other thread is able to wake the caller."""

_REQUIRES_LOOP: Final = "this function requires an event loop (trio or asyncio)"

_REENTRANT_CALL: Final = (
    "a signal handler interrupted a call on this handle, and a thread can only make one call at a time; "
    "use a separate handle in the signal handler"
)

_ORPHANED: Final = (
    "another thread was using this object when the process forked, so it belongs to the parent process and "
    "cannot be used after fork(); connect again in the child"
)


class DeadlinePassed(BaseException):
    """Raised to cancel a coroutine. It is caught only by the scope whose deadline has passed."""


def timeout_error(timeout: float, operation: str = "the call") -> Timeout:
    """Return the exception for a call that has exceeded its timeout."""
    return Timeout(f"corosync did not respond to {operation} within {timeout:g} s")


def run_blocking[T](
    coroutine: Coroutine[Any, Any, T],
    timeout: float | None = None,
    lock: RunLock | None = None,
    explain: Callable[[float, str], Timeout] = timeout_error,
) -> T:
    """Run a coroutine to completion in the calling thread, and return its result.

    Args:
        coroutine: The coroutine to run. It must not await anything that needs trio or asyncio.
        timeout: Timeout in seconds, or None for no limit. If this call is nested in another one, the outer
            timeout does not apply to it.
        lock: Held while the coroutine runs, and released while it waits. Connections that the coroutine opens
            can be used by any thread that passes the same lock. Without a lock, only the calling thread can
            use them.
        explain: Creates the `Timeout`, given the timeout and the name of the coroutine.

    Raises:
        Timeout: The timeout expired.
        Busy: This function was called from a signal handler that interrupted a call that uses the same lock.
        BadHandle: The process forked while another thread was using the lock.
        RuntimeError: The coroutine waited for something that needs an event loop.
    """
    notice_fork()
    outer = BLOCKING_RUNS.get(threading.get_ident())
    if outer is not None and _runs_with_lock(outer, lock):
        coroutine.close()
        raise Busy(_REENTRANT_CALL)
    if lock is not None and lock.is_orphaned:
        coroutine.close()
        raise BadHandle(_ORPHANED)
    return _run(coroutine, timeout, BlockingRun(BACKEND, lock, outer), explain)


def close_blocking(
    close: Callable[[], Coroutine[Any, Any, None]],
    timeout: float | None,
    lock: RunLock | None,
    explain: Callable[[float, str], Timeout] = timeout_error,
) -> None:
    """Like `run_blocking(close(), ...)`, but `close` always runs, and this is safe in a signal handler.

    The timeout only starts when we have the lock, which no thread holds while it waits.

    If the signal interrupted a call that holds the lock, that call may be accessing shared memory. In that
    case this function returns immediately, and the interrupted call runs `close` as soon as it releases the
    lock.
    """

    async def close_with_timeout() -> None:
        if timeout is None:
            await close()
        else:
            await _with_deadline(close(), time.monotonic() + timeout, timeout, explain)

    def close_unless_closed() -> None:
        with contextlib.suppress(BadHandle, Timeout):
            close_blocking(close, timeout, lock)

    notice_fork()
    if lock is not None and lock.is_orphaned:
        return  # the child released its copies of the connections when it was forked
    outer = BLOCKING_RUNS.get(threading.get_ident())
    for interrupted in _runs_with_lock(outer, lock):
        if not interrupted.is_waiting:
            interrupted.postponed = close_unless_closed
            return
    _run(close_with_timeout(), None, BlockingRun(BACKEND, lock, outer), explain)


def _runs_with_lock(run: BlockingRun | None, lock: RunLock | None) -> list[BlockingRun]:
    """Return the nested `run_blocking` calls that use `lock`, from `run` to the outermost call."""
    runs = []
    while run is not None and lock is not None:
        if run.lock is lock:
            runs.append(run)
        run = run.outer
    return runs


def _run[T](
    coroutine: Coroutine[Any, Any, T],
    timeout: float | None,
    run: BlockingRun,
    explain: Callable[[float, str], Timeout],
) -> T:
    lock = run.lock
    thread = threading.get_ident()
    try:
        BLOCKING_RUNS[thread] = run
        deadline = INFINITY if timeout is None else time.monotonic() + timeout
        if lock is not None and not lock.acquire(timeout):
            coroutine.close()
            raise explain(timeout or 0, _name_of(coroutine))
        if timeout is not None:
            coroutine = _with_deadline(coroutine, deadline, timeout, explain)
        try:
            coroutine.send(None)
        except StopIteration as stop:
            result: T = stop.value
            return result
        except BaseException:
            # If a signal handler raised this exception, the coroutine may have been interrupted just before
            # it could wake another thread. Wake all sleeping threads to be safe.
            if lock is not None and lock.sleepers:
                lock.ensure_acquired()
                lock.wake_all()
            raise
        coroutine.close()
        raise RuntimeError("a blocking call awaited something that requires an event loop")
    finally:
        # CPython only checks for signals at function calls and when a loop jumps back to its start. The
        # statements below are ordered so that all of them take effect even if a signal handler raises an
        # exception at one of those points.
        try:
            if lock is not None:
                lock.release()
        except RuntimeError:
            pass  # the lock was never acquired
        finally:
            if run.outer is None:
                del BLOCKING_RUNS[thread]
            else:
                BLOCKING_RUNS[thread] = run.outer
            if run.postponed is not None:
                run.postponed()


async def _with_deadline[T](
    coroutine: Coroutine[Any, Any, T],
    deadline: float,
    timeout: float,
    explain: Callable[[float, str], Timeout],
) -> T:
    with _Scope(deadline):
        return await coroutine
    raise explain(timeout, _name_of(coroutine))


def _name_of(coroutine: Coroutine[Any, Any, object]) -> str:
    """Return the operation that a coroutine implements, as the caller knows it."""
    name: str = getattr(coroutine, "__name__", "the call")
    return name.lstrip("_")


def _current_run() -> BlockingRun:
    run = BLOCKING_RUNS.get(threading.get_ident())
    if run is None:
        raise RuntimeError(NO_LOOP)
    return run


class _Scope:
    """A cancel scope for blocking calls. After the deadline, any attempt to wait raises `DeadlinePassed`."""

    def __init__(self, deadline: float) -> None:
        self.cancelled_caught = False
        self._own_deadline = deadline
        self.deadline = deadline
        """The earliest deadline of this scope and the enclosing scopes."""

    def __enter__(self) -> Self:
        self._run = _current_run()
        self._outer: _Scope | None = self._run.scope
        if self._outer is not None:
            self.deadline = min(self._own_deadline, self._outer.deadline)
        self._run.scope = self
        return self

    def __exit__(self, exc_type: type[BaseException] | None, *_: object) -> bool:
        self._run.scope = self._outer
        self.cancelled_caught = exc_type is DeadlinePassed and time.monotonic() >= self._own_deadline
        return self.cancelled_caught


def _block(
    poll: Callable[[float | None], object], seconds: float = INFINITY, wake: Callable[[], None] | None = None
) -> None:
    """Block until `poll` succeeds, releasing the current `RunLock` in the meantime.

    Args:
        poll: A function that waits for up to the given number of milliseconds, or forever if given None. It
            returns a falsy value on timeout.
        seconds: Return after this long, even if `poll` has not succeeded.
        wake: A function that makes `poll` succeed. Other threads may call it to wake us early.

    Raises:
        DeadlinePassed: The deadline of an enclosing scope has passed.
    """
    run = _current_run()
    deadline = INFINITY if run.scope is None else run.scope.deadline
    lock = run.lock
    if lock is None:
        _poll_until(poll, seconds, deadline)
        return
    try:
        if wake is not None:
            lock.sleepers[run] = wake
        lock.release()
        run.is_waiting = True
        if run.postponed is not None:
            run.postponed()  # this closes the file descriptors, so we must not poll them
            run.postponed = None
        else:
            _poll_until(poll, seconds, deadline)
        run.is_waiting = False
        lock.acquire()
    except BaseException:
        run.is_waiting = False
        lock.ensure_acquired()
        raise
    finally:
        lock.sleepers.pop(run, None)


class _Unlocked:
    """Releases the current `RunLock` for the duration of a `with` block. The deadline still applies."""

    def __enter__(self) -> None:
        run = self._run = _current_run()
        lock = self._lock = run.lock
        if lock is None:
            return
        try:
            lock.release()
            run.lock = None
            if run.postponed is not None:
                run.postponed()
                run.postponed = None
        except BaseException:
            run.lock = lock
            lock.ensure_acquired()
            raise

    def __exit__(self, *exc_info: object) -> None:
        self._run.lock = self._lock
        if self._lock is not None:
            self._lock.acquire()


def _poll_until(poll: Callable[[float | None], object], seconds: float, deadline: float) -> None:
    now = time.monotonic()
    end = now + seconds
    while now < deadline:
        if now >= end:
            return
        remaining = min(deadline, end) - now
        milliseconds = None if remaining == INFINITY else min(remaining, _MAX_WAIT) * 1000
        if poll(milliseconds):
            return
        now = time.monotonic()
    raise DeadlinePassed


def _sleep(milliseconds: float | None) -> None:
    time.sleep(_MAX_WAIT if milliseconds is None else milliseconds / 1000)


class _Edges:
    """Waits on the epoll object of a connection that only one thread uses."""

    def __init__(self, epoll: select.epoll) -> None:
        # Calling epoll.poll() here would consume events that the connection needs to see, so we only wait for
        # the epoll object to become readable.
        self._poller = new_poller([epoll.fileno()])

    async def wait(self, seconds: float | None) -> None:
        _block(self._poller.poll, INFINITY if seconds is None else seconds)

    def interrupt(self) -> None:
        pass  # no other task can run while this thread waits

    def close(self) -> None:
        pass


class _SharedEdges:
    """Waits on the epoll object of a connection that several threads may use."""

    def __init__(self, epoll: select.epoll) -> None:
        self._interrupted = PollableFlag()
        self._poller = new_poller([epoll.fileno(), self._interrupted.fileno()])
        self._is_waiting = False
        self._is_closed = False

    async def wait(self, seconds: float | None) -> None:
        try:
            self._is_waiting = True
            _block(self._poller.poll, INFINITY if seconds is None else seconds, self.interrupt)
        finally:
            self._is_waiting = False
            if self._is_closed:
                self._interrupted.close()
            else:
                self._interrupted.clear()

    def interrupt(self) -> None:
        self._interrupted.set()

    def close(self) -> None:
        self._is_closed = True
        # Closing a file descriptor does not wake a thread that is polling it. So if a thread is waiting, we
        # keep the file descriptor of `_interrupted` open, and let that thread close it after waking up.
        if not self._is_waiting:
            self._interrupted.close()


class _Sleeper:
    """A way for one thread to sleep until another wakes it, without using a file descriptor."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def poll(self, milliseconds: float | None) -> bool:
        if milliseconds is None:
            return self._lock.acquire()
        return self._lock.acquire(timeout=milliseconds / 1000)

    def wake(self) -> None:
        if self._lock.locked():
            self._lock.release()


class BlockingBackend:
    """A `Backend` that blocks the calling thread."""

    name: Final = "blocking"
    unlocked: Final = _Unlocked
    current_time = staticmethod(time.monotonic)

    def lock(self) -> AbstractAsyncContextManager[object]:
        # A signal handler could raise at the start of `__aexit__`, and leave the lock held.
        raise RuntimeError(_REQUIRES_LOOP)

    def event(self) -> SuspendingEvent:
        return SuspendingEvent(self)

    def current_task(self) -> Hashable:
        return threading.get_ident()

    def closable_loop(self) -> None:
        return None

    async def sleep(self, seconds: float) -> None:
        if seconds > 0:
            _block(_sleep, seconds)

    async def checkpoint_if_cancelled(self) -> None:
        scope: _Scope | None = _current_run().scope
        if scope is not None and time.monotonic() >= scope.deadline:
            raise DeadlinePassed

    checkpoint = checkpoint_if_cancelled

    async def let_others_run(self) -> None:
        pass  # nothing to do: other threads get to run whenever this one blocks

    def move_on_after(self, seconds: float) -> _Scope:
        return _Scope(time.monotonic() + seconds)

    async def shielded(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        run = _current_run()
        outer_scope = run.scope
        run.scope = None
        try:
            await function()
        finally:
            run.scope = outer_scope

    async def isolated[Result](self, function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        return await function()

    def call_protected[*Args](self, function: Callable[[*Args], None], /, *args: *Args) -> None:
        function(*args)

    def await_protected[*Args, Result](
        self, function: Callable[[*Args], Awaitable[Result]], /, *args: *Args
    ) -> Awaitable[Result]:
        return function(*args)

    def is_error_in_flight(self) -> bool:
        return sys.exception() is not None

    def postpone_cancellation(self) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()  # a timeout belongs to one call, which must report it

    async def wait_readable(self, sock: HasFileno) -> None:
        _block(new_poller([sock.fileno()], select.POLLIN).poll)

    async def wait_writable(self, sock: HasFileno) -> None:
        _block(new_poller([sock.fileno()], select.POLLOUT).poll)

    def edges(self, epoll: select.epoll) -> Edges:
        if _current_run().lock is None:
            return _Edges(epoll)
        return _SharedEdges(epoll)

    async def suspend(self, waiter: Any, suspended: dict[Any, Any]) -> None:
        run = _current_run()
        if run.lock is None and run.outer is not None:
            # No other thread shares the connection, so we must be in a signal handler that interrupted
            # another call. Waiting for that call would deadlock.
            raise Busy(_REENTRANT_CALL)
        if _runs_with_lock(run.outer, run.lock):
            # A signal handler is closing the handle. The call that it interrupted can't wake us, because that
            # call won't resume until the handler returns. We have to poll instead.
            _block(_sleep, _POLL_INTERVAL)
            return
        sleeper = _Sleeper()
        try:
            suspended[waiter] = sleeper.wake
            _block(sleeper.poll, wake=sleeper.wake)
        finally:
            suspended.pop(waiter, None)

    def resume(self, wake: Callable[[], None]) -> None:
        wake()

    def tasks(self) -> AbstractAsyncContextManager[TaskGroup]:
        raise RuntimeError(_REQUIRES_LOOP)

    async def wait_for_any(self, connections: Sequence[Any], interrupt: Event | None) -> None:
        assert interrupt is None or isinstance(interrupt, SuspendingEvent)
        while not any(connection.has_news() for connection in connections):
            if interrupt is not None and interrupt.is_set():
                return
            _wait_for_edges(connections, interrupt)

    def closing(self, file: Any) -> None:
        pass  # there is no event loop to notify


def _wait_for_edges(connections: Sequence[Any], interrupt: SuspendingEvent | None) -> None:
    """Wait for an epoll event on any connection, or for `interrupt`. May return spuriously."""
    run = _current_run()
    fds = [connection.epoll.fileno() for connection in connections]
    if run.lock is None:
        _block(new_poller(fds).poll)
        return
    # We can't rely on epoll alone, because another thread may poll the connection first and consume the epoll
    # event. If that thread then receives an event from the daemon or notices a disconnect, it sets this flag
    # to wake us.
    try:
        flag = OneShotFlag()
    except OSError as error:
        if not is_system_error(error):
            raise
        _block(_sleep, _POLL_INTERVAL)
        return
    with flag, contextlib.ExitStack() as cleanup:
        for connection in connections:
            cleanup.enter_context(connection._notify_on_activity(flag.set))
        if interrupt is not None:
            cleanup.callback(interrupt.waiters.pop, run, None)
            interrupt.waiters[run] = flag.set
        _block(new_poller([*fds, flag.fileno()]).poll, wake=flag.set)


BACKEND: Final = BlockingBackend()
