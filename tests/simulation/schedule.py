"""A deterministic `trio.run`, with virtual time and a seeded task order.

Everything runs in a single thread, so as long as the tasks behave the same in each run, so do the sockets and
shared memory. trio normally shuffles the runnable tasks. We make it sort them first, as it does under
Hypothesis, and we seed the shuffle. The garbage collector only runs between histories.

The library's only source of randomness is the jitter of backoffs. That comes from `random`, which we also
seed. The library only reads the real-time clock to check file sizes, and those don't change here.
"""

from __future__ import annotations

import contextlib
import gc
import random
import sys
from collections.abc import Awaitable, Callable, Iterator

import trio
from trio.testing import MockClock

# trio has no public way to seed its scheduler. These are the hooks that pytest-trio uses.
_run = sys.modules.get("trio._core._run")
CAN_SEED_SCHEDULER = hasattr(_run, "_r") and hasattr(_run, "_ALLOW_DETERMINISTIC_SCHEDULING")


def run[T](program: Callable[[MockClock], Awaitable[T]], seed: int) -> T:
    """Run a program under trio; it receives the clock, which starts at 0."""
    clock = MockClock(autojump_threshold=0)
    with _deterministic(seed):
        return trio.run(program, clock, clock=clock)


@contextlib.contextmanager
def _deterministic(seed: int) -> Iterator[None]:
    """Seed `random` and trio's scheduler, and disable the garbage collector, until the block exits."""
    random_state = random.getstate()
    scheduler_state = _run._r.getstate()
    was_deterministic = _run._ALLOW_DETERMINISTIC_SCHEDULING
    gc_was_enabled = gc.isenabled()
    gc.collect()
    gc.disable()
    random.seed(seed)
    _run._r.seed(seed)
    _run._ALLOW_DETERMINISTIC_SCHEDULING = True  # type: ignore[misc]
    try:
        yield
    finally:
        _run._ALLOW_DETERMINISTIC_SCHEDULING = was_deterministic  # type: ignore[misc]
        _run._r.setstate(scheduler_state)
        random.setstate(random_state)
        if gc_was_enabled:
            gc.enable()


class CancelAt(trio.abc.Instrument):
    """Cancels a scope after the task that created this instrument has taken `steps` more steps."""

    def __init__(self, steps: int, scope: trio.CancelScope) -> None:
        self._steps_left = steps
        self._scope = scope
        self._task = trio.lowlevel.current_task()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if task is self._task:
            self._steps_left -= 1
            if self._steps_left == 0:
                self._scope.cancel()


@contextlib.contextmanager
def cancelled_after(steps: int) -> Iterator[trio.CancelScope]:
    """Cancel the block after this task has taken this many steps in it."""
    with trio.CancelScope() as scope:
        instrument = CancelAt(steps, scope)
        trio.lowlevel.add_instrument(instrument)
        try:
            yield scope
        finally:
            trio.lowlevel.remove_instrument(instrument)
