"""Detects whether the caller is running under trio, asyncio or `run_blocking`, and picks the `Backend`.

The functions in this module detect the backend on each call. A connection detects it once, when it is opened.

The backends use the trio or asyncio that the program has imported, so blocking programs load neither.
"""

from __future__ import annotations

import functools
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final

from .asyncio_backend import AsyncioBackend
from .backend_protocol import Backend, Scope
from .forking import call_in_child
from .run_lock import RunLock
from .trio_backend import backend_of_run, has_default_clock, has_stopped_clock

NO_LOOP: Final = (
    "no event loop is running: await this under trio.run() or asyncio.run(), or use the synchronous API in "
    "votequorum_ipc.blocking"
)


class BlockingRun:
    """The state of one call to `run_blocking`."""

    __slots__ = ("backend", "is_waiting", "lock", "outer", "outer_loops", "postponed", "scope")

    def __init__(self, backend: Backend, lock: RunLock | None, outer: BlockingRun | None) -> None:
        self.backend = backend
        self.lock = lock
        self.outer = outer
        """The enclosing `run_blocking` call, if any. Calls can nest if, for example, a signal handler uses
        the library."""
        self.outer_loops = running_loops()
        """The event loops that were already running in this thread."""
        self.scope: Any = None
        """The innermost cancel scope."""
        self.is_waiting = False
        """True while the thread is waiting and has released `lock`."""
        self.postponed: Callable[[], None] | None = None
        """A function to call as soon as the thread releases `lock`. A signal handler sets this when it can't
        close the handle right away."""


BLOCKING_RUNS: Final[dict[int, BlockingRun]] = {}
"""The state of each thread's innermost `run_blocking` call, keyed by `threading.get_ident()`.

We can't use a `threading.local`. If this module is imported before monkey patching, which happens with
`gunicorn --preload`, all greenlets would see the same value.
"""


def _forget_other_threads() -> None:
    for thread in BLOCKING_RUNS.keys() - {threading.get_ident()}:
        run: BlockingRun | None = BLOCKING_RUNS.get(thread)
        while run is not None:
            if run.lock is not None:
                run.lock.is_orphaned = True
            run = run.outer
        BLOCKING_RUNS.pop(thread, None)


call_in_child(_forget_other_threads)

_BACKEND_GETTERS: Final[dict[str, Callable[[], Backend]]] = {
    "trio": backend_of_run,
    "asyncio": functools.cache(AsyncioBackend),
}


def current() -> Backend:
    """Return the backend that the caller is running under.

    Raises:
        RuntimeError: No backend is running.
    """
    # `run_blocking` can be called from an event loop, and a signal handler can start an event loop inside
    # `run_blocking`. We pick whichever was entered last.
    run = BLOCKING_RUNS.get(threading.get_ident())
    for loop in running_loops():
        if run is None or loop not in run.outer_loops:
            return _BACKEND_GETTERS[loop]()
    if run is None:
        raise RuntimeError(NO_LOOP)
    return run.backend


def can_wait() -> bool:
    """Return whether a backend is running.

    Cleanup code can run without one. If a program stops its event loop while a task is pending, the garbage
    collector throws `GeneratorExit` into that task, and reports an error if the task tries to wait.
    """
    return threading.get_ident() in BLOCKING_RUNS or bool(running_loops())


def current_run_lock() -> RunLock | None:
    """Return the lock of the innermost `run_blocking` call in this thread, if there is one."""
    run = BLOCKING_RUNS.get(threading.get_ident())
    if run is None:
        return None
    return run.lock


def running_loops() -> tuple[str, ...]:
    """Return the event loops that are running in this thread.

    trio comes first, because it can run inside asyncio in guest mode.
    """
    # An event loop can't be running unless its library has been imported. AttributeError means that another
    # thread is still importing the library. Every blocking call gets here, so we avoid the functions that
    # report the absence of a loop with an exception.
    loops: tuple[str, ...] = ()
    trio = sys.modules.get("trio")
    if trio is not None:
        try:
            if trio.lowlevel.in_trio_task():
                loops += ("trio",)
        except AttributeError:
            pass
    asyncio = sys.modules.get("asyncio")
    if asyncio is not None:
        try:
            if asyncio._get_running_loop() is not None:
                loops += ("asyncio",)
        except AttributeError:
            pass
    return loops


def current_time() -> float:
    """Return the time in seconds on the backend's clock: trio's, asyncio's or `time.monotonic`."""
    if isinstance(sys.exception(), GeneratorExit) and not can_wait():
        return time.monotonic()  # we are in the cleanup code of an abandoned asyncio task
    return current().current_time()


def steady_time() -> float:
    """Like `current_time`, but for a time that is kept in an object that can outlive its event loop."""
    return current_time() - clock_offset()


def clock_offset() -> float:
    """Return how far the backend's clock is ahead of `steady_time`, in seconds.

    Each `trio.run` adds another random offset to its clock, so its times can't be compared with those of an
    earlier run. A clock that the program has supplied, such as a mock clock, has no offset.
    """
    if can_wait() and current().name == "trio":
        return backend_of_run().clock_offset
    return 0.0


def has_virtual_clock() -> bool:
    """Return whether the program has replaced trio's clock, for example with a `MockClock`."""
    return current().name == "trio" and not has_default_clock()


def can_time_out() -> bool:
    """Return whether we `can_wait`, and time passes while we do. It doesn't under a stopped `MockClock`."""
    return can_wait() and not (current().name == "trio" and has_stopped_clock())


async def sleep(seconds: float) -> None:
    """Sleep under the current backend."""
    await current().sleep(seconds)


async def checkpoint() -> None:
    """Let other tasks run, and deliver any pending cancellation."""
    await current().checkpoint()


async def checkpoint_after_close() -> None:
    """Like `checkpoint`, but do nothing if an exception is in flight, or unless we `can_wait`."""
    if can_wait() and not current().is_error_in_flight():
        await checkpoint()


def keep_error() -> AbstractContextManager[object]:
    """Return a context manager for cleanup code, so that a cancellation can't replace the error in flight.

    If there is such an error, a cancellation only ends the block, and is delivered again at the next
    checkpoint.
    """
    if can_wait() and current().is_error_in_flight():
        return current().postpone_cancellation()
    return nullcontext()


def move_on_after(seconds: float) -> Scope:
    """Return a context manager that cancels its block after a timeout, like `trio.move_on_after`.

    Afterwards, `cancelled_caught` is true if the timeout expired. Scopes can be nested, and never swallow a
    cancellation from outside.
    """
    return current().move_on_after(seconds)


async def shielded(seconds: float, function: Callable[..., Coroutine[Any, Any, object]], *args: Any) -> None:
    """Run `function(*args)` for at most `seconds`, shielded from cancellation.

    If the caller is cancelled in the meantime, trio delivers the cancellation at the next checkpoint. Under
    asyncio, this function raises `CancelledError` once `function` has finished, unless that would replace an
    error; see `keep_error`. Does nothing unless we `can_wait`.
    """
    if not can_wait():
        return
    backend = current()

    async def run_with_timeout() -> None:
        with backend.move_on_after(seconds):
            await function(*args)

    with keep_error():
        await backend.shielded(run_with_timeout)
