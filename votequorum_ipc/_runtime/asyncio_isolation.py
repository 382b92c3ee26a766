"""Awaits the program's function, and then withdraws the cancellation requests that it has left behind.

Our cancel scopes rely on `Task.cancelling` to tell their own cancellation from a real one. A lot of code
cancels its own task and never calls `uncancel`: older versions of anyio, httpx and aiohttp, for example. The
task would then look cancelled for good. We can't move the function to a child task, because programs rely on
`current_task` and `all_tasks`.

A request is *internal* if it comes from the function's context, which its callbacks and child tasks inherit.
A signal handler, such as the one for Ctrl-C, only borrows the context of the code that it interrupts, so its
request is external.

| request | its `CancelledError` | example | when the function exits |
|---|---|---|---|
| internal | was caught | a library's timeout | we withdraw the request |
| internal | propagates, or is yet to be raised | `current_task().cancel()` | the request stays |
| external | propagates | a loss of quorum | the request stays |
| external | was caught | a bare `except` | the request stays, and we raise the error again |
| external | was caught by a task that the function awaits | `gather` | the request stays, and we raise one |

asyncio has no hooks for this. We wrap the task's methods to see the requests, and the function's coroutine to
see the errors.
"""

from __future__ import annotations

import contextlib
import contextvars
import inspect
import sys
import weakref
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterator
from types import FrameType
from typing import TYPE_CHECKING, Any, Final, NoReturn, Self

from .._util.exception_groups import reraise
from .borrowed import BorrowedModule

if TYPE_CHECKING:
    import asyncio
else:
    asyncio = BorrowedModule("asyncio")

_enclosing_calls: Final = contextvars.ContextVar[tuple[object, ...]]("enclosing_calls", default=())


def delivered_requests(task: asyncio.Task[Any]) -> int:
    """Count the running task's cancellation requests, without one whose error is yet to be raised.

    Ctrl-C can cancel a task while it runs. asyncio has no public way to tell that the error is still to come.
    """
    is_pending: bool = task._must_cancel  # type: ignore[attr-defined]
    return max(0, task.cancelling() - is_pending)


def withdraw_own_request(task: asyncio.Task[Any]) -> int:
    """`task.uncancel` for our cancel scopes, whose requests are internal, whichever error is in flight."""
    if task.cancelling():  # the function may have withdrawn our request already
        for requests in _active_calls(task):
            requests.forget_latest()
    return type(task).uncancel(task)


def _active_calls(task: asyncio.Task[Any]) -> Iterator[_Requests]:
    """Yield the `_Requests` of the nested calls in a task, each of which has wrapped its `uncancel`."""
    uncancel = task.uncancel
    while isinstance(requests := getattr(uncancel, "__self__", None), _Requests):
        yield requests
        uncancel = requests._uncancel


async def call_isolated[Result](function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
    """Implement `Backend.isolated`."""
    task = asyncio.current_task()
    assert task is not None
    requests_before = delivered_requests(task)
    requests = _Requests(task)
    with _override(task, "cancel", requests.cancel), _override(task, "uncancel", requests.uncancel):
        token = _enclosing_calls.set((*_enclosing_calls.get(), requests.call_id))
        try:
            result: Result = await _ObservedCoroutine(function(), requests.on_resume)
        finally:
            requests.withdraw_caught(sys.exception())
            with contextlib.suppress(ValueError):  # a pending task is destroyed in another context
                _enclosing_calls.reset(token)
    if requests.external_error is not None and task.cancelling() > requests_before:
        await _cancel_again(requests.external_error)
    if delivered_requests(task) > requests_before:
        # asyncio has passed the request on to a task that the function awaited, so we never saw its error.
        await _cancel_again(asyncio.CancelledError())
    return result


async def _cancel_again(error: BaseException) -> NoReturn:
    """Raise the error of a request that was caught, unless its sender repeats it.

    anyio repeats a request in every turn, and only recognizes its own error. A failing `TaskGroup` repeats
    it once, and a second error would interrupt the caller's cleanup.
    """
    await asyncio.sleep(0)
    reraise(error)


class _Requests:
    """Tracks a task's cancellation requests during one call of the function."""

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self.call_id = object()
        self.external_error: BaseException | None = None
        """The error that delivered the latest external request."""
        self._task = task
        self._cancel = task.cancel
        self._uncancel = task.uncancel
        self._external = delivered_requests(task)
        """The number of other requests that we know of."""
        self._internal = 0
        """The function's calls of `cancel`, minus its calls of `uncancel`."""
        self._internal_before_error = 0
        """How many of those requests had been delivered before `external_error`."""
        self._undelivered = 0
        """The number of internal requests since the function was last resumed."""
        self._delivered = weakref.WeakKeyDictionary[BaseException, int]()
        """The number of internal requests that each error has delivered, from the oldest to the newest."""
        self._internal_scopes = weakref.WeakValueDictionary[int, object]()
        """The timeouts and task groups of asyncio that have yet to withdraw an internal request. The keys
        are ids, because a subclass may be unhashable."""
        self._anyio_internal = 0
        """The number of internal requests that anyio has yet to withdraw."""
        self._anyio_external = 0
        """Likewise for external requests, as when another task cancels one of the function's scopes."""

    def cancel(self, msg: Any = None) -> bool:
        is_internal = self._is_internal() and not _is_in_signal_handler()
        if is_internal:
            self._internal += 1
            self._undelivered += 1
        caller = _calling_frame()
        scope = _asyncio_scope(caller)
        if scope is not None and is_internal:
            self._internal_scopes[id(scope)] = scope
        elif _is_in_anyio(caller):
            if is_internal:
                self._anyio_internal += 1
            else:
                self._anyio_external += 1
        return self._cancel(msg)

    def uncancel(self) -> int:
        # A scope withdraws its own request, even if it sees the error of another one.
        caller = _calling_frame()
        scope = _asyncio_scope(caller)
        if id(scope) in self._internal_scopes:
            del self._internal_scopes[id(scope)]
            is_internal = True
        elif not _is_in_anyio(caller):
            is_internal = self._is_internal() or self._has_request_after_error()
        elif self._anyio_internal:
            self._anyio_internal -= 1
            is_internal = True
        elif self._anyio_external:
            self._anyio_external -= 1
            is_internal = False
        else:
            # An anyio task group also withdraws the requests that a group in a child task has made of that
            # child. This would erase somebody else's request.
            return self._task.cancelling()

        if is_internal and self._task.cancelling():
            self.forget_latest()
        elif self._external:
            self._external -= 1
        return self._uncancel()

    def forget_latest(self) -> None:
        """Record that the latest internal request is being withdrawn."""
        self._internal -= 1
        if self._undelivered:
            self._undelivered -= 1
        elif self._delivered:
            self._delivered.popitem()

    def on_resume(self, error: BaseException | None) -> None:
        """Attribute the new requests to the error that is being thrown into the function, if any."""
        if isinstance(error, asyncio.CancelledError):
            if self._undelivered:
                self._delivered[error] = self._undelivered
            # `cancel` can't count these, because the program may have saved the original method.
            external = self._task.cancelling() - self._internal
            if external > self._external:
                self.external_error = error
                self._internal_before_error = self._internal - self._undelivered
            self._external = external
        self._undelivered = 0

    def withdraw_caught(self, error: BaseException | None) -> None:
        """Withdraw the internal requests that the function has caught, given the error that it exits with."""
        caught = self._internal - self._undelivered - self._delivered_by(error)
        for _ in range(caught):
            # An enclosing call's `uncancel` could mistake the request for external, and withdraw it again.
            for requests in _active_calls(self._task):
                requests._internal -= 1
            type(self._task).uncancel(self._task)
        if caught > 0 and error is None and self.external_error is not None:
            # `call_isolated` may raise this error again, but the withdrawn requests are no longer behind it.
            withdrawn = self._delivered.get(self.external_error, 0)
            for requests in _active_calls(self._task):
                if self.external_error in requests._delivered:
                    requests._delivered[self.external_error] -= withdrawn

    def _is_internal(self) -> bool:
        """Return whether the running call of `cancel` or `uncancel` is about an internal request."""
        error = sys.exception()
        if error is not None and error is self.external_error and not self._delivered_by(error):
            return False  # for example, another task has made one of the function's timeouts expire
        return self.call_id in _enclosing_calls.get()

    def _has_request_after_error(self) -> bool:
        """Return whether the caller is the function, and has a request as recent as `external_error`.

        For example, a timeout has expired during the cleanup. An older request was probably left behind.
        """
        return self._internal > self._internal_before_error and self.call_id in _enclosing_calls.get()

    def _delivered_by(self, error: BaseException | None) -> int:
        """Count the internal requests behind a cancellation, and behind those that it has interrupted."""
        count = 0
        while isinstance(error, asyncio.CancelledError):
            count += self._delivered.get(error, 0)
            error = error.__context__
        return count


class _ObservedCoroutine[Result](Awaitable[Result], Generator[Any, Any, Result]):
    """Calls `on_resume` before each step of a coroutine, with the error that is thrown into it, if any."""

    def __init__(
        self, coroutine: Coroutine[Any, Any, Result], on_resume: Callable[[BaseException | None], None]
    ) -> None:
        self._coroutine = coroutine
        self._on_resume = on_resume

    def __await__(self) -> Self:
        return self

    def send(self, value: Any) -> Any:
        self._on_resume(None)
        return self._coroutine.send(value)

    def throw(self, error: Any, *details: Any) -> Any:
        self._on_resume(error)
        return self._coroutine.throw(error, *details)

    def close(self) -> None:
        self._coroutine.close()

    def __getattr__(self, name: str) -> Any:
        # Debuggers follow `cr_await` and `cr_frame` to show where a task is waiting.
        return getattr(self._coroutine, name)


def _calling_frame() -> FrameType:
    """Return the nearest caller outside this module."""
    frame = sys._getframe(1)
    while frame.f_globals is globals() and frame.f_back is not None:
        frame = frame.f_back
    return frame


def _asyncio_scope(frame: FrameType) -> object | None:
    """Return the `asyncio.Timeout` or `asyncio.TaskGroup` whose method is running in a frame, if any."""
    if frame.f_globals.get("__name__") in ("asyncio.timeouts", "asyncio.taskgroups"):
        return frame.f_locals.get("self")
    return None


def _is_in_anyio(frame: FrameType) -> bool:
    module: str = frame.f_globals.get("__name__", "")
    return module.startswith("anyio.")


def _is_in_signal_handler() -> bool:
    """Return whether a `signal.signal` handler is on the stack.

    Python has no flag for this, but it passes each handler the interrupted frame, which is also its caller.
    """
    frame = sys._getframe(1)
    # A handler can't await, so the search ends at the first coroutine.
    while frame.f_back is not None and not frame.f_code.co_flags & inspect.CO_COROUTINE:
        if any(argument is frame.f_back for argument in _arguments(frame)):
            return True
        frame = frame.f_back
    return False


def _arguments(frame: FrameType) -> list[object]:
    """Return the current values of a function's parameters, including those in `*args`."""
    info = inspect.getargvalues(frame)
    arguments = [info.locals.get(name) for name in info.args]
    if info.varargs is not None:
        remaining = info.locals.get(info.varargs)
        if isinstance(remaining, tuple):
            arguments.extend(remaining)
    return arguments


@contextlib.contextmanager
def _override(instance: object, name: str, method: object) -> Iterator[None]:
    """Temporarily replace a method of one object."""
    previous = getattr(instance, name)
    setattr(instance, name, method)
    try:
        yield
    finally:
        delattr(instance, name)
        if getattr(instance, name) != previous:  # an enclosing call has replaced it too
            setattr(instance, name, previous)
