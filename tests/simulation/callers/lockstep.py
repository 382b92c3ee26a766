"""Runs real threads one at a time, in virtual time and in a seeded order.

The cluster runs under trio in the main thread. A program's thread runs until it would block, and then
parks in `Lockstep.wait`. Once all trio tasks are blocked, the scheduler resumes a thread whose wait is over.
If there is none, the clock jumps to the next deadline.
"""

from __future__ import annotations

import contextlib
import math
import random
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final
from unittest import mock

import trio
from trio.testing import MockClock, wait_all_tasks_blocked

_BOOT_TIME: Final = 1_700_000_000.0
"""The time of day at which the virtual machine booted."""

_UPTIME: Final = 1000.0
"""The monotonic time at which a history starts."""

_MAX_TURNS: Final = 20_000
"""If the threads take this many turns while no time passes, the program is in a busy loop."""

_TURNS_UNTIL_NUDGE: Final = 2000
"""After this many turns without time passing, the clock advances by `_ROUNDING_ERROR`."""

_ROUNDING_ERROR: Final = 1e-6
"""asyncio fires a timer that is due within its clock's resolution, so waiting for it takes no virtual time. A
real clock would move on, and ours does so by this many seconds before we report a busy loop."""


class StuckError(Exception):
    """The program is in a busy loop, or waits for something that cannot happen."""


def _never() -> bool:
    return False


def _acquired_lock() -> threading.Lock:
    lock = threading.Lock()
    lock.acquire()
    return lock


@dataclass(eq=False)
class _Thread:
    poll: Callable[[], object] = _never
    deadline: float = 0.0
    result: object = None
    turn: threading.Lock = field(default_factory=_acquired_lock)
    """Released to resume the thread."""


class Lockstep:
    """The scheduler for the threads of one program."""

    def __init__(self, clock: MockClock, seed: int) -> None:
        self.now = clock.current_time
        self.frozen = False
        """While this is true no thread runs, as if the program had received SIGSTOP."""
        self._clock = clock
        self._rng = random.Random(seed)
        self._threads: list[_Thread] = []
        self._running = _Thread()
        self._parked = _acquired_lock()
        self._errors: list[BaseException] = []

    def start(self, function: Callable[[], object]) -> Callable[[], bool]:
        """Run `function` in a new thread. Return a function that reports whether the thread has finished."""
        thread = _Thread()

        def run() -> None:
            thread.turn.acquire()
            try:
                function()
            except BaseException as error:
                self._errors.append(error)
            self._threads.remove(thread)
            self._parked.release()

        self._threads.append(thread)
        threading.Thread(target=run, daemon=True).start()
        return lambda: thread not in self._threads

    def wait(self, poll: Callable[[], object] = _never, seconds: float | None = None) -> object:
        """Park the calling thread until `poll()` is truthy or `seconds` have passed. Return its result."""
        thread = self._running
        thread.poll = poll
        thread.deadline = math.inf
        if seconds is not None:
            # Like poll(2), round up to a whole millisecond.
            thread.deadline = self.now() + math.ceil(seconds * 1000) / 1000
        self._parked.release()
        thread.turn.acquire()
        return thread.result

    async def run(self, limit: float) -> None:
        """Schedule the threads until all have finished, and raise the first exception from any of them.

        Raises:
            StuckError: The threads haven't finished at the time `limit`, or are in a busy loop.
        """
        self._clock.autojump_threshold = math.inf
        turns = 0
        while self._threads and not self._errors:
            await wait_all_tasks_blocked()
            if self._resume_one():
                turns += 1
            else:
                turns = 0
                self._clock.jump(min(self._seconds_to_next_deadline(), limit - self.now()))
            if turns == _TURNS_UNTIL_NUDGE:
                self._clock.jump(_ROUNDING_ERROR)
            if turns > _MAX_TURNS:
                raise StuckError("the program is in a busy loop")
            if self.now() >= limit:
                raise StuckError("the program does not finish")
        self._clock.autojump_threshold = 0
        if self._errors:
            raise self._errors[0]

    def _runnable(self) -> list[_Thread]:
        if self.frozen:
            return []
        return self._threads

    def _resume_one(self) -> bool:
        threads = self._runnable()
        for thread in self._rng.sample(threads, len(threads)):
            thread.result = thread.poll()
            if thread.result or thread.deadline <= self.now():
                self._running = thread
                thread.turn.release()
                self._parked.acquire()
                return True
        return False

    def _seconds_to_next_deadline(self) -> float:
        seconds = [thread.deadline - self.now() for thread in self._runnable()]
        seconds.append(trio.lowlevel.current_statistics().seconds_to_next_deadline)
        return max(min(seconds), 0)


@contextlib.contextmanager
def virtual_time(clock: MockClock) -> Iterator[None]:
    """Make the clocks of the `time` module follow `clock`."""

    def monotonic() -> float:
        return _UPTIME + clock.current_time()

    def time_of_day() -> float:
        return _BOOT_TIME + monotonic()

    def clock_gettime(clock_id: int) -> float:
        if clock_id == time.CLOCK_REALTIME:
            return time_of_day()
        return monotonic()

    with mock.patch.multiple(
        time,
        monotonic=monotonic,
        time=time_of_day,
        time_ns=lambda: round(time_of_day() * 1e9),
        clock_gettime=clock_gettime,
    ):
        yield
