"""Remove the needless steps from an attack that hypothesis had no time to shrink.

hypothesis simplifies the hundreds of values in an attack before it deletes any steps, which can take minutes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Final

from ..strategies.steps import Connect, Step

REDUCTION_LIMIT: Final = 15.0
"""Seconds after which we stop removing steps."""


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
