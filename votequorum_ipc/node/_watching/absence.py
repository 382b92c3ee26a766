"""Detects that this node was absent from its ring, as a state machine with no I/O and no clock.

A node is absent while corosync hangs or the machine is suspended. corosync doesn't record a suspend as a
pause, and its record of a pause may have been cleared, so a watcher keeps a record of its own.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from .timeouts import POLL_INTERVAL, Timeouts


@dataclass(slots=True)
class _Hang:
    """A series of queries that have timed out. corosync is known to have been silent in this period."""

    since: float
    until: float
    has_ended: bool = False


class Absence:
    """The hangs and suspends since corosync's last response. All times are in seconds.

    Args:
        timeouts: The watcher's timeouts.
        suspended: The total time that the machine has spent suspended so far.
    """

    def __init__(self, timeouts: Timeouts, suspended: float) -> None:
        self.suspended = suspended
        """The total time that the machine had spent suspended, as of the last response."""
        self._timeouts = timeouts
        self._responded_at = math.inf
        self._hang: _Hang | None = None

    @property
    def has_timed_out(self) -> bool:
        """Whether a query has timed out since the last response."""
        return self._hang is not None

    @property
    def is_hung(self) -> bool:
        """Whether a query has timed out, and corosync has yet to respond to its requests."""
        return self._hang is not None and not self._hang.has_ended

    def on_timeout(self, since: float, now: float) -> None:
        """Record that a query that began at `since` has timed out. This extends a hang that hasn't ended."""
        if self._hang is not None and not self._hang.has_ended:
            since = self._hang.since
        self._hang = _Hang(since, now)

    def on_progress(self) -> None:
        """Record that corosync has responded to the requests that timed out."""
        if self._hang is not None:
            self._hang.has_ended = True

    def on_disconnect(self) -> None:
        """Forget any hang."""
        self._hang = None

    def on_response(self, now: float, suspended: float, *, knows_pauses: bool = False) -> float | None:
        """Record a response. If this node was absent for longer than the token timeout, return until when.

        Args:
            now: The current time.
            suspended: The total time that the machine has spent suspended.
            knows_pauses: Whether we can read corosync's record of its pauses. If not, we must assume that a
                hang has also filled the time in which we weren't looking.
        """
        timeouts = self._timeouts
        absence = suspended - self.suspended
        resumed_at = now
        if self._hang is not None and knows_pauses:
            if absence < POLL_INTERVAL:
                # A program that keeps calling gets its response before the next query times out.
                resumed_at = min(now, self._hang.until + timeouts.response + timeouts.poll_interval)
            absence += self._hang.until - self._hang.since
        elif self._hang is not None:
            absence += now - self._responded_at
        self._hang = None
        self._responded_at = now
        self.suspended = suspended
        if timeouts.failover is None or absence <= timeouts.failover.token:
            return None
        return resumed_at
