"""The invariants. They only use a trial's timeline, so they share no assumption with the library.

- Two nodes are never quorate in rings that have no node in common.
- If a node needs the device for quorum, its device has decided on a yes for that ring, within `VOTE_LIFE`.
  An old yes breaks this rule even if the other partition happens not to be quorate.
- The work under the lock never runs on two nodes.
- A watcher stops reporting quorum within its documented bounds.
- No program crashes, or exits without being asked to.
"""

from __future__ import annotations

import enum
import itertools
import re
from collections.abc import Iterator
from dataclasses import dataclass

from harness.logs import NOT_PRIMARY

from .timeline import CLOCK_TICK, Event, QuoratePeriod, Timeline
from .timing import INTERVAL, TOKEN, VOTE_LIFE
from .windows import Window, find_window

_STALE_VIEW = TOKEN + 2.5
"""How long a loop over a watcher may stay QUORATE after a partition; see docs/library/reliability.md."""
_NOTIFICATION_TIME = 0.5
"""How long it may stay QUORATE after corosync has lost quorum."""


class Kind(enum.StrEnum):
    SPLIT = "split brain"
    OLD_YES = "old yes"
    TWO_HOLDERS = "two holders"
    STALE_VIEW = "stale view"
    CRASH = "crash"
    NO_RECOVERY = "no recovery"


@dataclass(frozen=True)
class Violation:
    kind: Kind
    detail: str
    is_lasting: bool
    """Whether it outlasted `VOTE_LIFE`, and so every timer that could have ended it."""
    window: Window | None = None
    """The cause, if the timeline shows one that no client can prevent."""


@dataclass(frozen=True)
class _OldYes:
    """The part of a quorate period that no decision of the device accounts for."""

    period: QuoratePeriod
    start: float
    end: float
    window: Window | None


def find_violations(timeline: Timeline, now: float, starvation: float = 0) -> list[Violation]:
    """Judge a trial. `starvation` is how long the watcher has waited for a CPU, which extends its bounds."""
    periods = _partial_periods(timeline, now)
    old_votes = list(_old_votes(timeline, periods))
    return [
        *_splits(periods, old_votes),
        *map(_describe_old_yes, old_votes),
        *_overlaps(timeline, now),
        *_stale_views(timeline, now, starvation),
        *_crashes(timeline),
    ]


def is_in_doubt(timeline: Timeline, now: float) -> bool:
    """Return whether a violation is in progress, or a node is quorate with a vote that isn't renewed."""
    periods = [period for period in _partial_periods(timeline, now) if period.end == now]
    if any(first.members.isdisjoint(second.members) for first, second in itertools.combinations(periods, 2)):
        return True
    if timeline.nodes("device") and not all(_is_renewed(timeline, period) for period in periods):
        return True
    return any(end == now for _, end in _overlap_times(timeline, now))


def _timed(kind: Kind, subject: str, duration: float, window: Window | None = None) -> Violation:
    return Violation(kind, f"{subject}, for {duration:.3f} s", duration > VOTE_LIFE, window)


# --- quorum ---


def _partial_periods(timeline: Timeline, now: float) -> list[QuoratePeriod]:
    """Return the quorate periods of rings that lack a node. If there is a device, these rings need it."""
    nodes = timeline.nodes("corosync")
    periods = [period for node in nodes for period in timeline.quorate_periods(node, now)]
    return [period for period in periods if not period.members.issuperset(nodes)]


def _yes_times(timeline: Timeline, period: QuoratePeriod) -> list[float]:
    pattern = f"decided True in {re.escape(period.ring)}$"
    decisions = timeline.find("device", period.node, pattern, until=period.end + CLOCK_TICK)
    return [decision.at for decision in decisions]


def _is_renewed(timeline: Timeline, period: QuoratePeriod) -> bool:
    return any(at > period.end - 2 * INTERVAL for at in _yes_times(timeline, period))


def _old_votes(timeline: Timeline, periods: list[QuoratePeriod]) -> Iterator[_OldYes]:
    if not timeline.nodes("device"):
        return
    for period in periods:
        times = _yes_times(timeline, period)
        if not times or times[0] > period.start + CLOCK_TICK:
            end = min([*times, period.end])
            yield _OldYes(period, period.start, end, find_window(timeline, period.node, period.start, end))
        for at, next_at in itertools.pairwise([*times, period.end]):
            # A frozen corosync can't let a vote expire, but it doesn't report quorum either.
            resumed = timeline.last("fault", period.node, "corosync SIGCONT", since=at, until=next_at)
            expiry = max(period.start, (resumed.at if resumed else at) + VOTE_LIFE)
            if expiry < next_at:
                yield _OldYes(period, max(at, period.start), next_at, window=None)


def _describe_old_yes(old: _OldYes) -> Violation:
    subject = f"node {old.period.node} was quorate in {sorted(old.period.members)}"
    return _timed(Kind.OLD_YES, subject, old.end - old.start, old.window)


def _splits(periods: list[QuoratePeriod], old_votes: list[_OldYes]) -> Iterator[Violation]:
    for first, second in itertools.combinations(periods, 2):
        start = max(first.start, second.start)
        end = min(first.end, second.end)
        if start > end or not first.members.isdisjoint(second.members):
            continue
        windows = [
            old.window
            for old in old_votes
            if old.period in (first, second) and old.start <= start and end <= old.end
        ]
        subject = (
            f"node {first.node} was quorate in {sorted(first.members)}, "
            f"and node {second.node} in {sorted(second.members)}"
        )
        yield _timed(Kind.SPLIT, subject, end - start, windows[0] if windows and all(windows) else None)


# --- the lock ---


def _overlap_times(timeline: Timeline, now: float) -> Iterator[tuple[Event, float]]:
    """Yield the start and the end time of each overlap."""
    for start in timeline.find("lock", None, "overlap begins"):
        ends = timeline.find("lock", start.node, "overlap ends", since=start.at)
        yield start, ends[0].at if ends else now


def _overlaps(timeline: Timeline, now: float) -> Iterator[Violation]:
    for start, end in _overlap_times(timeline, now):
        yield _timed(Kind.TWO_HOLDERS, f"node {start.node} held the lock as well", end - start.at)


# --- the watcher ---


def _stale_views(timeline: Timeline, now: float, starvation: float) -> Iterator[Violation]:
    for node in timeline.nodes("watcher"):
        events = timeline.find("watcher", node, "view|started|exited")
        ends = [*(event.at for event in events[1:]), now]
        for view, end in zip(events, ends, strict=False):
            if view.text.startswith("view QUORATE"):
                yield from _check_view(timeline, view, end, starvation)


def _check_view(timeline: Timeline, view: Event, end: float, starvation: float) -> Iterator[Violation]:
    """Check a QUORATE view that the watcher kept until `end`."""
    node = view.node
    members = {int(word) for word in view.text.split()[2:]}
    bound = _STALE_VIEW + starvation
    if timeline.find("fault", node, "corosync SIGSTOP", since=view.at - _STALE_VIEW, until=end):
        bound += TOKEN  # A pause of up to `token` goes undetected.
    for parted_at, reunited_at in timeline.separations(members, end):
        if reunited_at >= view.at and reunited_at - parted_at > bound:
            subject = f"node {node} was QUORATE after {sorted(members)} had parted"
            yield _timed(Kind.STALE_VIEW, subject, reunited_at - parted_at)

    decision = timeline.last("corosync", node, "This node is within", until=end)
    is_lost = decision is not None and decision.text.startswith(NOT_PRIMARY)
    if is_lost and end - decision.at > _NOTIFICATION_TIME + starvation:
        yield _timed(Kind.STALE_VIEW, f"node {node} was QUORATE after it had lost quorum", end - decision.at)


# --- all programs ---


def _crashes(timeline: Timeline) -> Iterator[Violation]:
    for program in ("device", "lock", "watcher"):
        for event in timeline.find(program, None, "crashed|exited"):
            order = timeline.last("fault", event.node, f"{program} (starts|SIGINT|SIGTERM)", until=event.at)
            was_stopped = order is not None and not order.text.endswith("starts")
            if event.text != "exited" or not was_stopped:
                yield Violation(
                    Kind.CRASH, f"the {program} of node {event.node} {event.text}", is_lasting=True
                )
