"""Remove the needless steps from an attack that hypothesis had no time to shrink.

hypothesis needs several runs to delete a step, which can take minutes for a hang or for a long burst.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Final

from ...strategies.steps import Connect, Step
from .._programs.server_failure import Failure
from .._shrinking.time_limits import SHORT_GRACE, Run
from .against_hostile_client import ServerCheck

REDUCTION_LIMIT: Final = 15.0
"""Seconds after which we stop removing steps."""

_CRASH_TIMEOUT: Final = 1.0
"""The timeout while we remove steps from a crash. A hang is of no interest then."""

_HANG_TIMEOUT: Final = 0.2
"""The timeout while we remove steps from a hang or a leak. Each run that hangs waits for it four times."""


def reduce_attack(check: ServerCheck, steps: Sequence[Step], failure: Failure, run: Run) -> tuple[Step, ...]:
    """Return as few of the steps as we can find that fail in the same way as they did in `run`."""

    def fails(candidate: Sequence[Step], timeout: float) -> bool:
        try:
            other = check.run(
                candidate, Run(timeout, is_reported=False, memory=run.memory, grace=SHORT_GRACE)
            )
        except (RuntimeError, TimeoutError):
            return False
        return other is not None and other.kind == failure.kind

    short_timeout = min(run.timeout, _HANG_TIMEOUT if run.timed_out else _CRASH_TIMEOUT)
    fewer = fewer_steps(steps, lambda candidate: fails(candidate, short_timeout))
    # With the short timeout, a slow server looks like one that hangs or leaks.
    if run.timed_out and len(fewer) < len(steps) and not fails(fewer, run.timeout):
        return tuple(steps)
    return fewer


def fewer_steps(steps: Sequence[Step], fails: Callable[[tuple[Step, ...]], bool]) -> tuple[Step, ...]:
    """Remove ever shorter runs of steps, as long as the attack still fails. The first step always stays."""
    deadline = time.monotonic() + REDUCTION_LIMIT
    # Without its `Connect`, a request could reach another service, where its id may mean a shutdown.
    keeps_connects = len({step.service for step in steps if isinstance(step, Connect)}) > 1
    best = tuple(steps)
    length = len(best) // 2
    while length:
        start = 1
        while start < len(best):
            if time.monotonic() > deadline:
                return best
            removed = best[start : start + length]
            kept = tuple(step for step in removed if keeps_connects and isinstance(step, Connect))
            candidate = best[:start] + kept + best[start + length :]
            if len(candidate) < len(best) and fails(candidate):
                best = candidate
                start += len(kept)
            else:
                start += length
        length //= 2
    return best
