"""Makes the clocks and the random numbers of a trio program reproducible."""

from __future__ import annotations

import contextlib
import contextvars
import os
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final
from unittest import mock

import trio
from hypothesis import Phase, currently_in_test_context, example, given, settings
from hypothesis import strategies as st

_UPTIME: Final = 1e9
"""Where the monotonic clocks start. This is so far ahead of the kernel's clocks that a kernel timer for a
virtual deadline never fires. The watchdog of `run_while_quorate` would otherwise kill the test."""

_WALL_TIME: Final = 1.8e9
"""Where the system clock starts, in seconds since the Epoch. It is fixed so that runs are reproducible."""

_turns: Final[dict[int, threading.Semaphore]] = {}
"""The semaphore of each process id, because a forked child must not wait for its parent's threads. A thread
that waits for a `Semaphore` counts as idle, unlike one that waits for a `Lock`; see `threads`."""

_has_turn: Final = contextvars.ContextVar("has_turn", default=False)


@contextlib.contextmanager
def exclusive_turn() -> Iterator[None]:
    """Wait for the runs in other threads, because a run patches `time` and seeds `random` for all threads.

    A run that the application starts with `trio.to_thread` shares the application's turn.
    """
    if _has_turn.get():
        yield
        return
    with _turns.setdefault(os.getpid(), threading.Semaphore()):
        token = _has_turn.set(True)
        try:
            yield
        finally:
            _has_turn.reset(token)


@contextlib.contextmanager
def time_module_following(clock: trio.abc.Clock) -> Iterator[None]:
    """Make the clocks of the `time` module follow `clock`, in the calling thread only.

    The deadlines of `run_while_quorate` and its lock use these clocks, and so do many applications.
    """
    thread: int | None = threading.get_ident()
    real_clock_gettime = time.clock_gettime

    def clock_gettime(clock_id: int) -> float:
        if threading.get_ident() == thread:
            if clock_id == time.CLOCK_REALTIME:
                return _WALL_TIME + clock.current_time()
            if clock_id in (time.CLOCK_MONOTONIC, time.CLOCK_BOOTTIME):
                return _UPTIME + clock.current_time()
        return real_clock_gettime(clock_id)

    with mock.patch.multiple(
        time,
        clock_gettime=clock_gettime,
        monotonic=lambda: clock_gettime(time.CLOCK_MONOTONIC),
        monotonic_ns=lambda: round(clock_gettime(time.CLOCK_MONOTONIC) * 1e9),
        time=lambda: clock_gettime(time.CLOCK_REALTIME),
        time_ns=lambda: round(clock_gettime(time.CLOCK_REALTIME) * 1e9),
    ):
        try:
            yield
        finally:
            thread = None  # A module that was imported in the meantime may keep our functions.


def call_seeded(function: Callable[[], None]) -> None:
    """Call `function` with the random seeds that it would have in a hypothesis test.

    trio runs tasks in a random order, and backoffs have jitter. hypothesis seeds both generators for each
    example, and has no other public way to do that, so we run an example unless we are already in one.
    """
    if currently_in_test_context():
        function()
        return

    @settings(phases=[Phase.explicit], deadline=None, database=None)
    @example(None)
    @given(st.none())
    def run(_: None) -> None:
        function()

    run()
