"""The merged logs of a trial, and corosync's decisions in them."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterator, Set
from dataclasses import dataclass

from harness.logs import NEW_RING, NODE_LIST, NOT_PRIMARY, PRIMARY

CLOCK_TICK = 0.02
"""corosync's timestamps come from a coarse clock, so they can be this many seconds early."""


@dataclass(frozen=True, slots=True)
class Event:
    """A line of a log."""

    at: float
    node: int
    source: str
    """`corosync`, the name of a program, or `fault` for what the trial did."""
    text: str


@dataclass(frozen=True)
class QuoratePeriod:
    """The time from a node's decision that it is quorate to its next decision or ring."""

    node: int
    ring: str
    members: frozenset[int]
    start: float
    end: float


class Timeline:
    """The events of a trial. Those of one source and node must be added in order."""

    def __init__(self) -> None:
        self._logs: defaultdict[tuple[str, int], list[Event]] = defaultdict(list)

    @classmethod
    def parse(cls, text: str) -> Timeline:
        """Read the result of `format`."""
        timeline = cls()
        for line in text.strip().splitlines():
            at, node, source, message = line.split(maxsplit=3)
            timeline.add(Event(float(at), int(node), source, message))
        return timeline

    def format(self, origin: float) -> str:
        """Return a line for each event, with the time since `origin`."""
        events = [event for log in self._logs.values() for event in log]
        events.sort(key=lambda event: event.at)
        return "".join(f"{one.at - origin:8.3f} {one.node} {one.source:8} {one.text}\n" for one in events)

    def add(self, event: Event) -> None:
        self._logs[event.source, event.node].append(event)

    def nodes(self, source: str) -> list[int]:
        """Return the nodes that have events of a source."""
        return sorted(node for name, node in self._logs if name == source)

    def find(
        self,
        source: str,
        node: int | None,
        pattern: str,
        *,
        since: float = -math.inf,
        until: float = math.inf,
    ) -> list[Event]:
        """Return the events whose text starts with a regular expression, in order. None means all nodes."""
        nodes = self.nodes(source) if node is None else [node]
        matches = re.compile(pattern).match
        events = [
            event
            for one in nodes
            for event in self._logs.get((source, one), ())
            if since <= event.at <= until and matches(event.text)
        ]
        return sorted(events, key=lambda event: event.at)

    def last(
        self, source: str, node: int, pattern: str, *, since: float = -math.inf, until: float = math.inf
    ) -> Event | None:
        """Return the last result of `find`, if any."""
        matches = re.compile(pattern).match
        for event in reversed(self._logs.get((source, node), ())):
            if event.at < since:
                break
            if event.at <= until and matches(event.text):
                return event
        return None

    def members(self, node: int, until: float = math.inf) -> frozenset[int] | None:
        """Return the members of a node's ring, or None while it is forming a new one."""
        event = self.last("corosync", node, r"Members\[|A new membership|A processor failed", until=until)
        return _decided_members(event.text) if event else None

    def separations(self, members: Set[int], until: float) -> Iterator[tuple[float, float]]:
        """Yield the intervals in which a token couldn't pass all of `members`."""
        cut: set[int] = set()
        frozen: set[int] = set()
        changes = {
            "cut": cut.add,
            "plugged": cut.discard,
            "corosync SIGSTOP": frozen.add,
            "corosync SIGCONT": frozen.discard,
        }
        parted_at = None
        for fault in self.find("fault", None, "|".join(changes), until=until):
            changes[fault.text](fault.node)
            is_apart = bool(members & frozen) or bool(members & cut and members - cut)
            if is_apart and parted_at is None:
                parted_at = fault.at
            elif not is_apart and parted_at is not None:
                yield parted_at, fault.at
                parted_at = None
        if parted_at is not None:
            yield parted_at, until

    def quorate_periods(self, node: int, now: float) -> Iterator[QuoratePeriod]:
        """Yield the periods in which a node was quorate. One that hasn't ended yet ends at `now`."""
        ring = ""
        is_primary = False
        current: tuple[str, frozenset[int], float] | None = None
        for event in self._logs.get(("corosync", node), ()):
            new_ring = NEW_RING.match(event.text)
            members = _decided_members(event.text)
            if current and (new_ring or members):
                yield QuoratePeriod(node, *current, end=event.at)
                current = None
            if new_ring:
                ring = new_ring[1]
            elif event.text.startswith((PRIMARY, NOT_PRIMARY)):
                is_primary = event.text.startswith(PRIMARY)
            elif members and is_primary:
                current = (ring, members, event.at)
        if current:
            yield QuoratePeriod(node, *current, end=now)


def _decided_members(text: str) -> frozenset[int] | None:
    """Parse the line that corosync logs with each decision on quorum."""
    found = NODE_LIST.match(text)
    if not found or found[1] != "Members":
        return None
    return frozenset(map(int, found[2].split()))
