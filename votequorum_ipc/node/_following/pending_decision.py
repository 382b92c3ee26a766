"""Remembers that corosync has reported a pending quorum decision, so that a timeout can name its cause.

A timeout cancels a query from the outside, where waiting for a decision looks like waiting for a hung daemon.
"""

from __future__ import annotations

import contextlib
import contextvars
import math
from collections.abc import Iterator
from typing import Final

from ..._runtime.backend import steady_time
from ...errors import Timeout
from ...types import ClusterStatus
from ..explain import why_undecided

CONFIRM_INTERVAL: Final = 1.0
"""How often a tracked query that waits for a decision confirms that corosync still responds, in seconds."""

_MAX_AGE: Final = 2 * CONFIRM_INTERVAL


class PendingDecision:
    """corosync's latest report of a pending quorum decision."""

    def __init__(self) -> None:
        self._status: ClusterStatus | None = None
        self._reported_at = -math.inf

    def record(self, status: ClusterStatus) -> None:
        """Record a status that has `being_decided` set."""
        self._status = status
        self._reported_at = steady_time()

    def clear(self) -> None:
        """Record that the decision has been made."""
        self._status = None

    def timeout_error(self, timeout: float) -> Timeout | None:
        """Explain a timeout. Return None if no decision is pending, or corosync has stopped responding."""
        if self._status is None or steady_time() - self._reported_at > _MAX_AGE:
            return None
        return Timeout(f"timed out after {timeout:g} s; {why_undecided(self._status)}")


_tracked: Final = contextvars.ContextVar[PendingDecision | None]("pending_decision", default=None)


@contextlib.contextmanager
def track_pending() -> Iterator[PendingDecision]:
    """Collect the reports that one-shot queries, such as `cluster_status`, receive inside the block.

    Only use this around a timeout. It makes the queries poll, so a thread that waits in one is never idle.
    """
    pending = PendingDecision()
    token = _tracked.set(pending)
    try:
        yield pending
    finally:
        _tracked.reset(token)


def tracked_pending() -> PendingDecision | None:
    """Return the result of the enclosing `track_pending`, if there is one."""
    return _tracked.get()
