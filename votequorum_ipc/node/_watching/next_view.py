"""Holds a watcher's changes and its latest view, and decides which view the iterating task may have.

`Handover` has no I/O and no clock. Any task's query can produce the latest view, and so can the query of a
call that was cancelled. Whether the iterating task gets that view depends on its `Origin`:

| origin | a QUORATE view | any other view |
|---|---|---|
| `FRESH` | yes | yes |
| `OVERLAPPING` | no | yes |
| `EARLIER` | no | if the task relies on a QUORATE view |
| `SAVED` | no | yes |
| `SAVED_AND_VALID` | if no change is waiting | yes |

In every case, the view must also tell the task something new, and must not have expired (see `expire`).

The iterating task can also get views from `current`. Their changes count as seen. Their state doesn't replace
that of the iterator's last view, because the code that acts on the state may only be in the loop.

A view without a quorum decision has no members, and many programs skip it. Changes therefore wait for the
next decided view. A loss of the connection or of quorum never waits, and takes the earlier changes with it.
"""

from __future__ import annotations

import collections
import enum
from collections.abc import Hashable, Iterable
from dataclasses import replace

from ...types import Change, ClusterStatus, Connected, Lost, QuorumChanged, QuorumState, QuorumView, RingId


class Origin(enum.Enum):
    """How the query behind the latest view relates to the call that wants the next view."""

    FRESH = enum.auto()
    """The query began during the call, and the call has waited for it."""
    OVERLAPPING = enum.auto()
    """The query ended during the call."""
    EARLIER = enum.auto()
    """The query ended before the call."""
    SAVED = enum.auto()
    """The query ended before the call, and the caller's timeout seems too short for another one."""
    SAVED_AND_VALID = enum.auto()
    """Like `SAVED`, but the query is recent, and corosync has sent nothing since."""


class _ChangeLog:
    """The newest changes, and the number of older ones that didn't fit."""

    def __init__(self, limit: int) -> None:
        self.changes: collections.deque[Change] = collections.deque()
        self.dropped = 0
        self._limit = limit

    def extend(self, changes: Iterable[Change], dropped: int = 0) -> None:
        self.dropped += dropped
        self.changes.extend(changes)
        while len(self.changes) > self._limit:
            self.changes.popleft()
            self.dropped += 1

    def until_last_loss(self) -> tuple[Change, ...]:
        """Return the changes up to the last loss of the connection or of quorum, if there is one."""
        changes = list(self.changes)
        while changes and not _is_loss(changes[-1]):
            changes.pop()
        return tuple(changes)

    def remove_reported(self, view: QuorumView) -> None:
        """Forget what `view` has reported. It must have the oldest changes."""
        for _ in view.changes:
            self.changes.popleft()
        self.dropped -= view.dropped


def _is_loss(change: Change) -> bool:
    return isinstance(change, Lost) or (isinstance(change, QuorumChanged) and not change.quorate)


class Handover:
    """The views of one watcher, and what the iterating task has seen of them.

    Args:
        limit: The maximum number of changes in one view.
        holds_changes: Whether changes wait for a decided view.
    """

    def __init__(self, limit: int, *, holds_changes: bool = True) -> None:
        self.latest: QuorumView | None = None
        self.pending = _ChangeLog(limit)
        """The changes that no view has reported yet."""
        self.iterator: Hashable = None
        """The task that most recently requested the next view, if any."""
        self.cancellations = 0
        """How many of the iterator's calls have been cancelled since its last view."""
        self._holds_changes = holds_changes
        self._unseen = _ChangeLog(limit)
        """The changes up to the latest view that the iterator has not seen."""
        self._seen: QuorumView | None = None
        """The iterating task's last view, from the iterator or from `current`."""
        self._iterated: QuorumView | None = None
        """The iterator's last view. Before its first one, the view that its task already had, if any."""
        self._has_loop = False
        self._has_yielded = False
        self._last_reader: Hashable = None
        """The last task that received a view from `current`."""
        self._is_interrupted = False
        self._expired: QuorumView | None = None
        """The view that `expire` has withheld, if any."""

    # --- Producing views ---

    def record(self, change: Change) -> None:
        """Keep a change for the next view."""
        if isinstance(change, Connected | QuorumChanged):
            self._is_interrupted = True
        self.pending.extend([change])

    def state_since(self, state: QuorumState, now: float) -> float:
        """Return the time since which `state` has held without interruption, if the next view reports it."""
        if self.latest is not None and self.latest.state is state and not self._is_interrupted:
            return self.latest.since
        return now

    def next_changes(self, reported: ClusterStatus | None) -> tuple[tuple[Change, ...], int]:
        """Return `changes` and `dropped` for the next view, whose status is `reported`."""
        return self._due(self.pending, reported)

    def _due(self, log: _ChangeLog, reported: ClusterStatus | None) -> tuple[tuple[Change, ...], int]:
        is_decided = reported is not None and not reported.being_decided
        if is_decided or not self._holds_changes:
            return tuple(log.changes), log.dropped
        changes = log.until_last_loss()
        return changes, log.dropped if changes else 0

    def publish(self, view: QuorumView) -> None:
        """Make `view` the latest view. It must contain the `next_changes`."""
        if self.iterator is not None:
            self._unseen.extend(view.changes, view.dropped)
        self.latest = view
        self.pending.remove_reported(view)
        self._is_interrupted = False

    # --- Handing views over ---

    def iterate(self, task: Hashable) -> None:
        """Make `task` the iterator."""
        if self.iterator is None and self._last_reader == task:
            self._seen = self.latest  # The task already knows the state from `current`.
            self._iterated = self.latest
        self.iterator = task

    def begin_loop(self) -> None:
        """Record that a `for` loop has begun. It needs a first view, even if its task knows the state."""
        self._has_loop = True

    @property
    def quorate_ring(self) -> RingId | None:
        """The ring of the QUORATE view that the iterating task relies on, or None if there is none."""
        for view in (self._seen, self._iterated):
            if view is not None and view.quorate:
                return view.ring_id
        return None

    @property
    def has_update(self) -> bool:
        """Whether the latest view would tell the iterator something new."""
        if self.iterator is None or self.latest is None:
            return False
        changes, _ = self._due(self._unseen, self.latest.reported)
        if changes or (self._has_loop and not self._has_yielded):
            return True
        state = self.latest.state
        return any(view is None or view.state is not state for view in (self._seen, self._iterated))

    def expire(self) -> None:
        """Withhold the latest view, because it is too old to raise an alarm without another query.

        This then has no effect until the next `take` or `reset_expiry`. Otherwise, a task that often pauses
        for long between its calls, and never waits for a query, might never learn of a fault.
        """
        if self._expired is None and self.has_update and self.latest is not None and not self.latest.quorate:
            self._expired = self.latest

    def reset_expiry(self) -> None:
        """Record that a call has found a recent view, so the task does not keep pausing for long."""
        self._expired = None

    def offers(self, origin: Origin) -> bool:
        """Return whether the iterator may have the latest view. This implements the table above."""
        if self.latest is None or self.latest is self._expired or not self.has_update:
            return False
        if origin is Origin.FRESH:
            return True
        if self.latest.quorate:
            return origin is Origin.SAVED_AND_VALID and not self.pending.changes
        if origin is Origin.EARLIER:
            return self.quorate_ring is not None
        return True

    def take(self) -> QuorumView:
        """Like `take_current`, but for a view that the iterator returns."""
        self._iterated = self.latest
        self._has_yielded = True
        return self.take_current()

    def take_current(self) -> QuorumView:
        """Return the latest view with the due changes that the task has not seen. They then count as seen."""
        view = self.latest
        assert view is not None
        self._seen = view
        self._expired = None
        changes, dropped = self._due(self._unseen, view.reported)
        if len(changes) != len(view.changes) or dropped != view.dropped:
            view = replace(view, changes=changes, dropped=dropped)
        self._unseen.remove_reported(view)
        if not self.has_update:
            self.cancellations = 0
        return view

    def read(self, task: Hashable) -> None:
        """Record that `current` has returned the latest view to `task`."""
        self._last_reader = task
