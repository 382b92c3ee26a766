"""The trio backend."""

from __future__ import annotations

import contextlib
import functools
import select
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Protocol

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


def random_clock_offset() -> float:
    """Return the offset of trio's default clock, or 0 for any other clock."""
    offset = _offset_of_run().get(None)
    if offset is None:
        offset = 0.0
        if has_default_clock():
            # A program's tests may have frozen `time.monotonic`.
            offset = trio.current_time() - time.clock_gettime(time.CLOCK_MONOTONIC)
        _offset_of_run().set(offset)
    return offset


@functools.cache
def _offset_of_run() -> trio.lowlevel.RunVar[float | None]:
    # Created on first use, because this module must not import trio.
    return trio.lowlevel.RunVar("clock_offset")


class Killable(Protocol):
    """An application in `check_application`. The library must not delay the cancellation of a kill."""

    is_killed: bool

    def add_library_scope(self, scope: trio.CancelScope) -> None:
        """Register a scope whose shield a kill must remove."""


@functools.cache
def killable_getter() -> trio.lowlevel.RunVar[Callable[[], Killable | None]]:
    """Return the variable for a function that returns the current task's `Killable`, if there is one."""
    # Created on first use, because this module must not import trio.
    return trio.lowlevel.RunVar("killable_getter", default=lambda: None)


def _current_killable() -> Killable | None:
    get_killable = killable_getter().get()
    return get_killable()


class _PostponedCancellation(contextlib.suppress):
    """Suppresses `Cancelled`, except for a kill. The scope stays cancelled."""

    def __init__(self) -> None:
        super().__init__(trio.Cancelled)
        self._killable = _current_killable()

    def __exit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, tb: TracebackType | None
    ) -> bool:
        if self._killable is not None and self._killable.is_killed:
            return False  # The application could catch the error in flight, and continue.
        return super().__exit__(error_type, error, tb)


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
    """The trio implementation of `Backend`."""

    name: Final = "trio"
    edges: Final = _Edges
    unlocked: Final = contextlib.nullcontext

    def __init__(self) -> None:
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

    def move_on_after(self, seconds: float) -> trio.CancelScope:
        # trio.move_on_after() rejects negative timeouts.
        return trio.CancelScope(deadline=trio.current_time() + seconds)

    async def shielded(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        scope = trio.CancelScope(shield=True)
        killable = _current_killable()
        if killable is not None:
            killable.add_library_scope(scope)
        with scope:
            await function()

    async def isolated[Result](self, function: Callable[[], Coroutine[Any, Any, Result]]) -> Result:
        return await function()

    def is_error_in_flight(self) -> bool:
        return sys.exception() is not None

    def postpone_cancellation(self) -> contextlib.suppress:
        return _PostponedCancellation()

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
