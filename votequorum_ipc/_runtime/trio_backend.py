"""The trio backend."""

from __future__ import annotations

import contextlib
import functools
import select
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final

from .._util.exception_groups import collapse_exception_group
from .backend_protocol import INFINITY, Event, TaskGroup
from .borrowed import BorrowedModule

if TYPE_CHECKING:
    import trio
else:
    trio = BorrowedModule("trio")


def has_default_clock() -> bool:
    """Return whether trio runs with its default clock, whose class is not public."""
    clock_type = type(trio.lowlevel.current_clock())
    return clock_type.__module__.startswith("trio.") and clock_type.__name__ != "MockClock"


def has_stopped_clock() -> bool:
    """Return whether trio runs with a `MockClock` that neither runs nor jumps automatically."""
    clock = trio.lowlevel.current_clock()
    return getattr(clock, "rate", None) == 0 and getattr(clock, "autojump_threshold", None) == INFINITY


def _call[*Args](function: Callable[[*Args], None], /, *args: *Args) -> None:
    function(*args)


async def _await[*Args, Result](function: Callable[[*Args], Awaitable[Result]], /, *args: *Args) -> Result:
    return await function(*args)


class _Edges:
    """Waits on a connection's epoll object with `trio.lowlevel.wait_readable`."""

    def __init__(self, epoll: select.epoll) -> None:
        self._epoll = epoll

    async def wait(self, seconds: float | None) -> None:
        try:
            if seconds is None:
                await trio.lowlevel.wait_readable(self._epoll)
            else:
                with trio.move_on_after(seconds):
                    await trio.lowlevel.wait_readable(self._epoll)
        except trio.ClosedResourceError:
            pass  # raised by interrupt()

    def interrupt(self) -> None:
        trio.lowlevel.notify_closing(self._epoll)

    def close(self) -> None:
        pass  # nothing stays registered between waits


class TrioBackend:
    """The trio implementation of `Backend`. Each call of `trio.run` has its own instance."""

    name: Final = "trio"
    edges: Final = _Edges
    unlocked: Final = contextlib.nullcontext

    def __init__(self) -> None:
        self.clock_offset = 0.0
        """The random offset of trio's default clock, or 0 for any other clock."""
        if has_default_clock():
            # A program's tests may have frozen `time.monotonic`.
            self.clock_offset = trio.current_time() - time.clock_gettime(time.CLOCK_MONOTONIC)
        self.lock = trio.Lock
        self.event = trio.Event
        self.current_task = trio.lowlevel.current_task
        self.current_time = trio.current_time
        self.sleep = trio.sleep
        self.checkpoint = trio.lowlevel.checkpoint
        self.checkpoint_if_cancelled = trio.lowlevel.checkpoint_if_cancelled
        self.resume = trio.lowlevel.reschedule
        self.let_others_run = trio.lowlevel.cancel_shielded_checkpoint
        self.wait_readable = trio.lowlevel.wait_readable
        self.wait_writable = trio.lowlevel.wait_writable
        # trio marks the code object, and callees inherit the protection. If we marked the functions that all
        # backends share, a blocking call inside a trio task would ignore Ctrl-C.
        self.call_protected = trio.lowlevel.enable_ki_protection(_call)
        self.await_protected = trio.lowlevel.enable_ki_protection(_await)

    def closable_loop(self) -> None:
        return None

    def move_on_after(self, seconds: float) -> trio.CancelScope:
        # trio.move_on_after() rejects negative timeouts.
        return trio.CancelScope(deadline=trio.current_time() + seconds)

    async def shielded(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        with trio.CancelScope(shield=True):
            await function()

    async def isolated[Result](self, function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        return await function()

    def is_error_in_flight(self) -> bool:
        return sys.exception() is not None

    def postpone_cancellation(self) -> contextlib.AbstractContextManager[object]:
        return contextlib.suppress(trio.Cancelled)  # the scope stays cancelled

    async def suspend(self, waiter: Any, suspended: dict[Any, Any]) -> None:
        def abort(_: object) -> trio.lowlevel.Abort:
            del suspended[waiter]
            return trio.lowlevel.Abort.SUCCEEDED

        suspended[waiter] = trio.lowlevel.current_task()
        await trio.lowlevel.wait_task_rescheduled(abort)

    @contextlib.asynccontextmanager
    async def tasks(self) -> AsyncIterator[TaskGroup]:
        async with trio.open_nursery() as nursery:
            yield nursery.start_soon, nursery.cancel_scope.cancel

    async def wait_for_any(self, connections: Sequence[Any], interrupt: Event | None) -> None:
        async def wait_then_cancel(wait: Callable[[], Awaitable[object]]) -> None:
            await wait()
            nursery.cancel_scope.cancel()

        with collapse_exception_group(alike=True):
            async with trio.open_nursery() as nursery:
                for connection in connections:
                    nursery.start_soon(wait_then_cancel, connection.wait_for_news)
                if interrupt is not None:
                    nursery.start_soon(wait_then_cancel, interrupt.wait)

    def closing(self, file: Any) -> None:
        with contextlib.suppress(RuntimeError):  # trio is not running, so no task is waiting
            trio.lowlevel.notify_closing(file)


@functools.cache
def backend_variable() -> trio.lowlevel.RunVar[TrioBackend | None]:
    """Return the variable that holds the backend of each `trio.run`."""
    # Created on first use, because this module must not import trio.
    return trio.lowlevel.RunVar("backend", default=None)


def backend_of_run() -> TrioBackend:
    """Return the backend of the current `trio.run`, which is created on first use."""
    backend = backend_variable().get()
    if backend is None:
        backend = TrioBackend()
        backend_variable().set(backend)
    return backend
