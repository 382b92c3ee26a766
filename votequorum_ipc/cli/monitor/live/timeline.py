"""A bounded history of changes and quorum states.

If corosync stops responding, we record an UNKNOWN period. The period starts at the last successful query, so
the timeline never claims that the previous state continued while we weren't getting responses.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from ....node._formatting.notices import Notice, NoticeTracker, Severity, notice
from ....node.links import Statistics
from ....types import Link, Lost, QuorumChanged, QuorumState, QuorumView, SchedulingMiss

MAX_LINES: Final = 1_000
"""The maximum number of lines that a timeline keeps. The same limit applies to its `Period` objects."""

_WORST_FIRST: Final = (QuorumState.NOT_QUORATE, QuorumState.UNKNOWN, QuorumState.QUORATE)


@dataclass(frozen=True, slots=True)
class Period:
    """A quorum state that lasts until the next period starts."""

    since: float
    """The start time, in seconds since the Epoch."""
    state: QuorumState


class Timeline:
    """A record of recent changes, and of the periods that the node spent in each quorum state.

    All times are in seconds since the Epoch.
    """

    def __init__(self, limit: int = MAX_LINES) -> None:
        self.lines: deque[Notice] = deque(maxlen=limit)
        """The changes, oldest first."""
        self.periods: deque[Period] = deque(maxlen=limit)
        """The history of the quorum state, oldest first. The state before the first period is not known."""
        self.dropped = 0
        """The number of lines that were discarded because of the limit."""
        self._tracker = NoticeTracker()
        self._token_losses: int | None = None
        self._last_miss_timestamp: int | None = None

    def record_view(self, view: QuorumView, at: float) -> None:
        """Record a view's quorum state and any changes that the view reports."""
        for line in self._tracker.of_view(view):
            self._add(line, at)
        # An outage may have begun and ended since the previous view. We still record the outage, so that it
        # appears in the history bar.
        for change in view.changes:
            if isinstance(change, Lost):
                self._enter(QuorumState.UNKNOWN, at)
            elif isinstance(change, QuorumChanged) and not change.quorate:
                self._enter(QuorumState.NOT_QUORATE, at)
        self._enter(view.state, at)

    def record_silence(self, since: float) -> None:
        """Record that quorum is unknown because corosync hasn't responded since the given time."""
        if self._tracker.state is QuorumState.UNKNOWN:
            return
        self._tracker.state = QuorumState.UNKNOWN
        text = "quorum unknown: no response from corosync"
        self._add(notice("unknown", text, Severity.UNKNOWN, error=None), since)
        # `since` is when we sent the last query, but the latest period may have begun slightly later, when
        # the response arrived. Clamp `since` to keep the periods in chronological order.
        if self.periods:
            since = max(since, self.periods[-1].since)
        self._enter(QuorumState.UNKNOWN, since)

    def record_links(self, links: Sequence[Link] | None, statistics: Statistics | None, at: float) -> None:
        """Record link changes, token losses and scheduling misses. Does nothing if `statistics` is None."""
        if statistics is None:
            return
        if links is not None:
            for line in self._tracker.of_links(links, merge=True):
                self._add(line, at)
        if statistics.totem is not None:
            self._record_token_losses(statistics.totem.token_losses, at)
        self._record_scheduling_miss(statistics.scheduling_misses, at)

    def _record_token_losses(self, total: int, at: float) -> None:
        if self._token_losses is not None and total > self._token_losses:
            count = total - self._token_losses
            text = "the token was lost"
            if count > 1:
                text += f" {count} times"
            self._add(notice("token_lost", text, Severity.BAD, times=count), at)
        self._token_losses = total

    def _record_scheduling_miss(self, misses: Sequence[SchedulingMiss], at: float) -> None:
        if not misses:
            self._last_miss_timestamp = 0
            return
        newest = misses[0]
        if self._last_miss_timestamp is not None and newest.timestamp > self._last_miss_timestamp:
            text = f"corosync was not scheduled for {newest.delay / 1000:.1f} s"
            self._add(notice("scheduling_miss", text, Severity.BAD, delay=newest.delay), at)
        self._last_miss_timestamp = newest.timestamp

    def _enter(self, state: QuorumState, at: float) -> None:
        if not self.periods or state is not self.periods[-1].state:
            self.periods.append(Period(at, state))

    def _add(self, line: Notice, at: float) -> None:
        if len(self.lines) == self.lines.maxlen:
            self.dropped += 1
        self.lines.append(replace(line, at=at))

    def cells(self, start: float, end: float, count: int) -> Iterator[QuorumState | None]:
        """Divide a time range into `count` intervals, and yield the worst state in each.

        Yields None for an interval that was not observed.
        """
        width = (end - start) / count
        boundaries = [period.since for period in self.periods] + [math.inf]
        for number in range(count):
            cell_start = start + number * width
            cell_end = start + (number + 1) * width
            states = set()
            for period, period_end in zip(self.periods, boundaries[1:], strict=True):
                if period.since < cell_end and period_end > cell_start:
                    states.add(period.state)
            yield min(states, key=_WORST_FIRST.index, default=None)
