"""Calls the program's function in an asyncio task of its own, but otherwise like a plain `await`.

Our cancel scopes rely on `Task.cancelling` to tell their own cancellation from a real one. A lot of code
cancels its own task and never calls `uncancel`: a failed `TaskGroup` before Python 3.13, and older versions
of anyio, httpx and aiohttp. If such code ran in the caller's task, that task would look cancelled for good.

Awaiting an ordinary task would differ from awaiting the function, so we make up for each difference:

| with an ordinary task | here |
|---|---|
| context variables are set in a copy of the context | both tasks use the same context |
| the caller can't tell that the function swallowed a cancellation | we raise it when the function returns |
| `uncancel` leaves the caller cancelled | it withdraws the caller's cancellation too |
| `SystemExit` and `KeyboardInterrupt` stop the event loop | they are raised in the caller |
| the exception that the caller is handling is not chained | the task handles that exception too |
| anyio's repeated cancellation breaks through shields | it is passed on through an anyio cancel scope |
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

from .._util.exception_groups import reraise
from .borrowed import BorrowedModule

if TYPE_CHECKING:
    import asyncio
else:
    asyncio = BorrowedModule("asyncio")

anyio: Final = BorrowedModule("anyio")

ANYIO_CANCEL_MESSAGE: Final = "cancel scope"
"""Part of the message by which anyio recognizes its own `CancelledError`."""

_ANYIO_BACKEND: Final = "anyio._backends._asyncio"
"""anyio imports this module for its first cancel scope. Until then, the caller can't be inside one."""


async def call_isolated(function: Callable[[], Awaitable[None]]) -> None:
    """Implement `Backend.isolated`."""
    context = await _context_future_class()()
    # After a timeout, this is only correct once the task has yielded; see `is_error_in_flight`.
    handled_error = sys.exception()
    await _Call(function, context, handled_error).wait()


class _Call:
    """A task that runs the function."""

    def __init__(
        self,
        function: Callable[[], Awaitable[None]],
        context: contextvars.Context,
        handled_error: BaseException | None,
    ) -> None:
        self._error: BaseException | None = None
        self._waiter: asyncio.Future[None]
        self._requests = 0
        """The number of times that the caller has been cancelled."""
        self._forwarded_requests = 0
        """The number of those requests that the task has counted."""
        self._anyio_scope: Any = None
        """Encloses the function, in place of the caller's anyio cancel scopes."""
        if _ANYIO_BACKEND in sys.modules:
            self._anyio_scope = anyio.CancelScope()

        caller = asyncio.current_task()
        assert caller is not None
        self._caller = caller
        # `create_task` might start the task eagerly, and fail because the caller has entered the context.
        self._task = asyncio.Task(self._run(function, handled_error), name=caller.get_name(), context=context)
        self._task.add_done_callback(self._wake_caller)

    async def wait(self) -> None:
        """Wait until the function has finished, even if the caller is cancelled."""
        cancellation = None
        shield: contextlib.AbstractContextManager[object] = contextlib.nullcontext()
        while not self._task.done():
            self._waiter = _waiter_class()(self._cancel)
            try:
                with shield:
                    await self._waiter
            except asyncio.CancelledError as error:
                cancellation = error
                shield = self._take_over_from_anyio()
        withdrawn_requests = self._forwarded_requests - self._task.cancelling()
        for _ in range(withdrawn_requests):
            self._caller.uncancel()
        if self._error is not None:
            reraise(self._error)
        if cancellation is not None and withdrawn_requests < self._requests:
            reraise(cancellation)
        self._task.result()  # The task itself may have been cancelled before or after the function ran.

    async def _run(
        self, function: Callable[[], Awaitable[None]], handled_error: BaseException | None
    ) -> None:
        try:
            with self._anyio_scope or contextlib.nullcontext():
                await _call_while_handling(handled_error, function)
        except BaseException as error:
            self._error = error

    def _wake_caller(self, task: object) -> None:
        if not self._waiter.done():
            self._waiter.set_result(None)

    def _cancel(self, message: object) -> None:
        self._requests += 1
        if self._anyio_scope is not None and ANYIO_CANCEL_MESSAGE in str(message):
            self._anyio_scope.cancel()
        elif self._task.cancel(message):
            self._forwarded_requests += 1

    def _take_over_from_anyio(self) -> contextlib.AbstractContextManager[object]:
        """If anyio has cancelled the caller, cancel the function's scope, and return a shield for the caller.

        Without the shield, anyio would cancel the caller again in every turn of the event loop.
        """
        if self._anyio_scope is None or not _is_cancelled_by_anyio():
            return contextlib.nullcontext()
        self._anyio_scope.cancel()  # anyio 3 sends no message, so `_cancel` can't recognize it
        shield: contextlib.AbstractContextManager[object] = anyio.CancelScope(shield=True)
        return shield


def _is_cancelled_by_anyio() -> bool:
    # Awaiting the checkpoint would consume any other cancellation that arrives meanwhile.
    with contextlib.closing(anyio.lowlevel.checkpoint_if_cancelled()) as checkpoint:
        try:
            checkpoint.send(None)
        except StopIteration:
            return False
    return True


async def _call_while_handling(error: BaseException | None, function: Callable[[], Awaitable[None]]) -> None:
    """Call `function` in an `except` block for `error`, so that Python chains new exceptions to `error`."""
    if error is None:
        await function()
        return
    traceback = error.__traceback__
    try:
        reraise(error)
    except BaseException:
        error.__traceback__ = traceback
        await function()


# These classes are defined on first use, because their base doesn't exist until the program imports asyncio.


@functools.cache
def _context_future_class() -> Callable[[], asyncio.Future[contextvars.Context]]:
    class ContextFuture(asyncio.Future[contextvars.Context]):
        """Its result is the context of the task that awaits it. Python 3.11 lacks `Task.get_context`."""

        def add_done_callback(self, callback: Any, /, *, context: contextvars.Context | None = None) -> None:
            assert context is not None
            super().add_done_callback(callback, context=context)
            self.set_result(context)

    return ContextFuture


@functools.cache
def _waiter_class() -> Callable[[Callable[[object], None]], asyncio.Future[None]]:
    class Waiter(asyncio.Future[None]):
        """Calls `on_cancel(message)` as soon as the task that awaits it is cancelled.

        `asyncio.run` and many shutdown handlers cancel both the caller and the function's task. If we waited
        for the caller to wake up, its cancellation would arrive late, and interrupt the function's cleanup.
        """

        def __init__(self, on_cancel: Callable[[object], None]) -> None:
            super().__init__()
            self._on_cancel = on_cancel
            self._is_forwarding = False

        def cancel(self, msg: Any = None) -> bool:
            if self._is_forwarding:
                # Cancelling a task cancels whatever it awaits, and that has led back to the caller.
                raise RuntimeError(
                    "deadlock: the function is waiting for the task that called run_while_quorate or "
                    "run_qdevice; wait only for the tasks that it started, not for asyncio.all_tasks()"
                )
            is_cancelled = super().cancel(msg)
            self._is_forwarding = True
            try:
                self._on_cancel(msg)
            finally:
                self._is_forwarding = False
            return is_cancelled

    return Waiter
