"""Decides whether corosync's ring can be trusted after a pause, as a state machine with no I/O and no clock.

If corosync doesn't run for longer than the token timeout, the other nodes may form a ring without it. When it
resumes, it still reports its old ring and quorum decision. The token age doesn't reveal that, because a token
that was waiting in the socket resets it. However, corosync 3.0.4 and later record the pause in
`stats.schedmiss`, so we can detect it even if no client was connected at the time. That record appears a
moment after the pause; see `overdue_timers`.

After a pause, we trust the ring again as soon as one of these holds:

- The token has arrived again, so the other members are still passing it on.
- Another ring has formed.
- We can't count tokens, and the token and consensus timeouts have expired. By then, corosync has noticed a
  broken ring itself. For the same reason, we ignore a pause that ended longer ago than that.

If the record is missing or was cleared before we read it, we only detect a pause during which our queries
timed out. The record uses the system clock. If that is set forward, we only detect the pause if we have
queried within the token and consensus timeouts. If it is set back, an old pause can look recent, so a new
client waits for the next token.

Sources: `timer_function_scheduler_timeout` in corosync's exec/main.c, and cmap_keys(7).
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from ...types import RingId, SchedulingMiss
from .._config.failover_times import FailoverTimes

_SETTLING_TIME: Final = 0.09
"""The time that corosync needs to process the packets queued during a pause, or to announce a ring after its
first token, in seconds. This is just under a watcher's polling interval while a decision is pending."""


class PauseDetector:
    """Tracks the pauses of one corosync process. All times are in seconds, on the backend's clock."""

    def __init__(self) -> None:
        self.newest_miss: int | None = None
        """The timestamp of the newest scheduling miss that we have seen."""
        self.token_seen_after = -math.inf
        """A lower bound on the time when corosync last received the token, if that was after a pause."""
        self._checked_at = -math.inf
        """When we last read the scheduling misses."""
        self._resumed_at = -math.inf
        self._expires_at = -math.inf
        """When corosync will have noticed a broken ring itself."""
        self._proven_at = math.inf
        """The time from which the ring counts as intact."""
        self._ring_id: RingId | None = None
        """The first ring that corosync reported after the pause."""
        self._token_count: int | None = None
        """The number of tokens received, including those that were queued during the pause."""
        self._counted_at = -math.inf

    def is_suspect(self, now: float) -> bool:
        """Return whether the ring may be one that the other nodes have left."""
        if now >= self._proven_at:
            return False
        return self._token_count is not None or now < self._expires_at

    @property
    def trusted_from(self) -> float | None:
        """The time from which the ring counts as intact, or None if nothing has proven that yet."""
        return self._proven_at if self._proven_at < math.inf else None

    @property
    def is_counting_tokens(self) -> bool:
        """Whether the next token that arrives will count as a new one."""
        return self._token_count is not None

    def on_misses(
        self, misses: Iterable[SchedulingMiss], now: float, wall_time: float, failover: FailoverTimes
    ) -> None:
        """Process corosync's scheduling misses, newest first. Those that we have seen may be omitted.

        Args:
            misses: The entries of `stats.schedmiss`.
            now: The current time.
            wall_time: The current time in seconds since the Epoch, the clock of the timestamps.
            failover: corosync's timeouts.
        """
        unseen = []
        for miss in misses:
            if miss.timestamp == self.newest_miss:
                break
            unseen.append(miss)
        for miss in reversed(unseen):
            self.newest_miss = miss.timestamp
            if miss.delay / 1000 > failover.token:
                # The system clock may have been set. A new entry dates from after our last check.
                age = max(wall_time - miss.timestamp / 1000, 0)
                self.on_resume(max(now - age, self._checked_at), failover)
        self._checked_at = now

    def on_resume(self, resumed_at: float, failover: FailoverTimes) -> None:
        """Record the end of a pause that was longer than the token timeout."""
        self._resumed_at = max(self._resumed_at, resumed_at)
        self._expires_at = self._resumed_at + failover.lost
        self._proven_at = math.inf
        self._ring_id = None
        self._token_count = None

    def on_ring(self, ring_id: RingId, token_count: int | None, now: float) -> None:
        """Process the current ring, and the number of tokens received if corosync reports it."""
        if self._ring_id is None:
            self._ring_id = ring_id
        elif ring_id != self._ring_id:
            self._proven_at = now

        if now < self._resumed_at + _SETTLING_TIME:
            return
        if token_count is not None and self._token_count is not None and token_count > self._token_count:
            # The token may belong to a new ring that corosync has yet to announce.
            self._proven_at = min(self._proven_at, now + _SETTLING_TIME)
            self.token_seen_after = self._counted_at
        self._token_count = token_count
        self._counted_at = now
