"""Derives the events that a daemon must have sent from its log, and compares a tracker's history with them.

corosync logs "Members[...]" immediately before it sends a quorum notification. It logs the contents of a node
list as "Sync members", "Sync joined" and "Sync left", followed by "A new membership" with the ring ID. The
node list is sent early in the synchronization that follows. It was therefore certainly sent if that
synchronization completed, and possibly sent if another membership change interrupted it.

This yields a sequence of events for each run of corosync. A history must be a contiguous subsequence of it.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from harness.logs import (
    NEW_RING,
    NODE_LIST,
    NOT_PRIMARY,
    PRIMARY,
    SYNCHRONIZED,
    GrowingFile,
    parse_corosync_line,
)

_STARTED = "Corosync Cluster Engine"

MARGIN = 0.25
"""Tolerance for comparing the log's timestamps with a client's, in seconds."""


class _Unknown:
    """A wildcard that compares equal to any value."""

    def __eq__(self, _: object) -> bool:
        return True

    __hash__ = object.__hash__

    def __repr__(self) -> str:
        return "unknown"


UNKNOWN = _Unknown()


@dataclass
class Logged:
    """An event derived from the log."""

    at: float
    event: list[Any]
    certain: bool


@dataclass
class Run:
    """The events of one corosync process."""

    quorum: list[Logged] = field(default_factory=list)
    nodelists: list[Logged] = field(default_factory=list)
    syncs: list[list[float]] = field(default_factory=list)
    """The start and end time of each synchronization. Consecutive synchronizations are merged."""
    ring: str = "0.0"
    primary: bool = False
    changed_at: int = 0
    """The number of quorum events up to the last change of `primary`; 0 before the first change."""
    sync: dict[str, list[int]] = field(default_factory=dict)

    def read(self, at: float, text: str) -> None:
        if found := NEW_RING.search(text):
            self.ring = found[1]
            lists = [self.sync.get(name, []) for name in ("Sync members", "Sync joined", "Sync left")]
            self.nodelists.append(Logged(at, ["nodelist", self.ring, *lists], certain=False))
        elif found := NODE_LIST.match(text):
            self._read_list(at, found[1], sorted(int(node) for node in found[2].split()))
        elif text.startswith((PRIMARY, NOT_PRIMARY)):
            self._read_quorum_change(primary=text.startswith(PRIMARY))
        elif text.startswith(SYNCHRONIZED):
            self.nodelists[-1].certain = True
            self.syncs[-1][1] = at

    def _read_quorum_change(self, *, primary: bool) -> None:
        # corosync logs only changes (`quorum_api_set_quorum`). If the same line appears twice, which has been
        # observed, a change is missing from the log and the quorum state in between is unknown.
        if primary == self.primary and self.changed_at:
            for logged in self.quorum[self.changed_at :]:
                logged.event[2] = UNKNOWN
        self.primary = primary
        self.changed_at = len(self.quorum) + 1

    def _read_list(self, at: float, name: str, nodes: list[int]) -> None:
        if name == "Members":
            self.quorum.append(Logged(at, ["quorum", self.ring, self.primary, nodes], certain=True))
            return
        if name == "Sync members":
            self.sync.clear()
            if not self.syncs or at > self.syncs[-1][1] + MARGIN:
                self.syncs.append([at, math.inf])
            self.syncs[-1][1] = math.inf
        self.sync[name] = nodes

    def synchronizes(self, since: float, until: float) -> bool:
        """Return whether a single synchronization covers the whole interval."""
        return any(begin - MARGIN <= since and until <= end + MARGIN for begin, end in self.syncs)


class Log:
    """A node's log file, which may span several restarts of corosync."""

    def __init__(self, path: Path) -> None:
        self.runs: list[Run] = []
        self._file = GrowingFile(path)

    def update(self) -> None:
        """Parse the lines that were appended since the last call."""
        for text in self._file.new_lines():
            if line := parse_corosync_line(text):
                self._read(line.at, line.text)

    def _read(self, at: float, text: str) -> None:
        if _STARTED in text and "starting up" in text:
            self.runs.append(Run())
        elif self.runs:
            self.runs[-1].read(at, text)


def find_mismatch(
    history: Sequence[list[Any]],
    logged: Sequence[Logged],
    until: float,
    *,
    lost: bool,
    starts_early: bool = False,
) -> str | None:
    """Check that a history is a contiguous subsequence of the logged events.

    Args:
        history: The events that a tracker received. The first is the state when tracking started.
        logged: The events derived from the log.
        until: The time at which the history ended.
        lost: Whether the history ended because the connection was lost. The daemon may then have died between
            logging an event and sending it, or before flushing its log.
        starts_early: Whether the initial state may belong to a later event. corosync stores a new ring ID in
            `quorum_sync_init`, but only announces it in `quorum_sync_activate`, after all nodes have
            synchronized. On a busy machine, a tracker can start in between.

    Returns:
        A description of the mismatch, or None if the history matches.
    """
    first, rest = history[0], history[1:]
    reasons = []
    for start in range(len(logged), -1, -1):
        is_upcoming = starts_early and start < len(logged) and logged[start].event[1] == first[1]
        if start and logged[start - 1].event[1] != first[1] and not is_upcoming:
            continue
        reason = _mismatch_from(start, rest, logged, until, lost)
        if reason is None:
            return None
        reasons.append(reason)
    return f"{history} does not match the log: {reasons[:3]}"


def _mismatch_from(
    start: int, rest: Sequence[list[Any]], logged: Sequence[Logged], until: float, lost: bool
) -> str | None:
    index = start
    for event in rest:
        first = index
        while index < len(logged) and not _matches(event, logged[first : index + 1]):
            if logged[index].certain:
                return f"from {start}: {event} instead of {logged[index].event}"
            index += 1
        if index == len(logged) and not lost:
            return f"from {start}: {event} was not logged"
        index += 1
    missing = [one.event for one in logged[index:] if one.certain and one.at < until - MARGIN]
    return f"from {start}: {missing} are missing at the end" if len(missing) > int(lost) else None


def _matches(event: list[Any], logged: Sequence[Logged]) -> bool:
    """Return whether `event` is the last logged event. The others were not received.

    votequorum may never announce a ring whose synchronization was interrupted. A watcher then adds that
    ring's joined and left nodes to the next one, so that a node that has briefly left is not overlooked.
    """
    last = logged[-1].event
    if event == last:
        return True
    if event[0] != "nodelist":
        return False
    joined = {node for one in logged for node in one.event[3]}
    left = {node for one in logged for node in one.event[4]}
    return event == [*last[:3], sorted(joined), sorted(left)]


def find_missed_quorum_change(
    history: Sequence[list[Any]], logged: Sequence[Logged], until: float, *, lost: bool
) -> str | None:
    """Check that a watcher's changes lead to each quorum state that the daemon logged, in the same ring.

    The first ring is exempt, because the watcher may have connected at any time during it. So is the last
    ring if the connection was lost. The arguments and the result are those of `find_mismatch`.
    """
    _, first_ring, quorate = history[0]
    if quorate is None:
        quorate = UNKNOWN
    ring = first_ring
    states: dict[str, list[object]] = defaultdict(list)
    for event in history[1:]:
        if event[0] == "nodelist":
            ring = event[1]
        else:
            quorate = event[1]
        states[ring].append(quorate)
    states.pop(first_ring, None)
    if lost:
        states.pop(ring, None)

    for one in logged:
        _, ring, quorate, _ = one.event
        if ring in states and quorate not in states[ring] and one.at < until - MARGIN:
            return f"the watcher missed the change to quorate={quorate} in ring {ring}: {history}"
    return None
