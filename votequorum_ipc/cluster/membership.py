"""A ring, and its multicasts until they arrive. All nodes get them in the same order, but not at the same
time.

Strategy: totem puts all multicasts of a ring into one order. A `Latency` says how long it takes to get a
place in this order, and how long from there to each node. It computes these times from a seed and a number.
It has no state, so a copy of a cluster behaves like the original. Without a `Latency`, a multicast arrives
everywhere at once.

The ring has one list for the order, and each node a position in it. A node takes everything that is due in
one step.

A new ring ends the old one. Nodes that stay together first deliver what one of them has sent or delivered.
They lose everything else that was under way. Source: extended virtual synchrony, as in the recovery in
exec/totemsrp.c of corosync 3.1.7.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from ..types import RingId
from .effects import NANOSECONDS
from .messages import Multicast

_TICK = 10_000
"""Nanoseconds. Multicasts arrive at multiples of this, so that fewer moments have to be simulated."""

_TICKS = NANOSECONDS // _TICK
"""Ticks in a second."""

_HASHES = 2**64
"""The number of different hashes. Half of them are negative."""


@dataclass(frozen=True, slots=True)
class Latency:
    """How long multicasts take: `least` to `most` seconds for each leg, depending on `seed`.

    A multicast has two legs: one to its place in the common order, and one from there to each node. Times are
    multiples of 10 microseconds. Raises `ValueError` unless 0 <= least <= most.
    """

    least: float = 0.0005
    most: float = 0.005
    seed: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.least <= self.most:
            raise ValueError(f"a latency is 0 <= least <= most, not {self.least} and {self.most}")

    def leg(self, *what: int) -> int:
        """Return a duration in nanoseconds. It is always the same for the same numbers."""
        # A hash of numbers looks random, and is the same in every process.
        fraction = hash((self.seed, what)) / _HASHES + 0.5
        return round((self.least + (self.most - self.least) * fraction) * _TICKS) * _TICK


class Packet(NamedTuple):
    """The messages that a node multicasts at one moment."""

    instant: int
    """When it was sent. Once it is in the common order, when it got its place there."""
    number: int
    """A unique number, which orders the packets of one moment."""
    sender: int
    messages: tuple[Multicast, ...]


class Delivery(NamedTuple):
    """Packets in order, and the nodes that get them now."""

    packets: Sequence[Packet]
    nodeids: tuple[int, ...]


@dataclass(slots=True, eq=False)
class Membership:
    """One ring and its multicasts. Its nodes share this object until they join another ring."""

    ring_id: RingId
    members: tuple[int, ...]
    latency: Latency | None = None
    synchronising: bool = True
    """Whether its nodes are still exchanging their states, or wait for a quorum device."""
    _order: list[Packet] = field(default_factory=list)
    """Packets that some nodes have not taken, in the common order."""
    _taken: dict[int, int] = field(default_factory=dict)
    """How many packets of `_order` each node has taken."""
    _next: dict[int, tuple[int, int, int]] = field(default_factory=dict)
    """The next packet for each node that has not taken all: when it is due, its number, and the node."""
    _places: dict[int, int] = field(default_factory=dict)
    """When the last packet of each sender got its place, so that a sender's packets keep their order."""

    def __post_init__(self) -> None:
        self._taken = dict.fromkeys(self.members, 0)

    @property
    def under_way(self) -> bool:
        """Whether some multicast has not reached all nodes."""
        return any(taken < len(self._order) for taken in self._taken.values())

    def send(self, packet: Packet) -> None:
        """Add a packet to the ring's multicasts."""
        if self.latency is None:
            self._order.append(packet)
            return
        instant = packet.instant + self.latency.leg(packet.number)
        instant = self._places[packet.sender] = max(instant, self._places.get(packet.sender, 0))
        packet = packet._replace(instant=instant)
        # Packets that a node has taken stay before this one, because they got their places earlier.
        at = bisect.bisect(self._order, packet)
        self._order.insert(at, packet)
        for nodeid, taken in self._taken.items():
            if taken == at:
                self._look(nodeid)

    def take(self, now: int) -> Delivery | None:
        """Return what one node gets at this moment, or all without a delay; None if nothing is due."""
        if self.latency is None:
            return Delivery((self._order.pop(0),), self.members) if self._order else None
        if self.next_due() > now:
            return None
        nodeid = min(self._next.values())[2]
        rest = itertools.islice(self._order, self._taken[nodeid], None)
        packets = list(itertools.takewhile(lambda sent: self._due(sent, nodeid) <= now, rest))
        self._taken[nodeid] += len(packets)
        if done := min(self._taken.values()):
            del self._order[:done]
            self._taken = {each: taken - done for each, taken in self._taken.items()}
        self._look(nodeid)
        return Delivery(packets, (nodeid,))

    def next_due(self) -> float:
        """Return when the next delivery is due; infinity if no packet with a delay is under way."""
        return min(self._next.values(), default=(inf,))[0]

    def _look(self, nodeid: int) -> None:
        """Find the next packet for a node."""
        self._next.pop(nodeid, None)
        if self._taken[nodeid] < len(self._order):
            sent = self._order[self._taken[nodeid]]
            self._next[nodeid] = self._due(sent, nodeid), sent.number, nodeid

    def _due(self, sent: Packet, nodeid: int) -> int:
        assert self.latency is not None
        return sent.instant + self.latency.leg(sent.number, nodeid)

    def recover(self, together: Collection[int]) -> Iterator[Delivery]:
        """Yield what these nodes still deliver before they join a new ring together. They lose the rest."""
        taken = {nodeid: self._taken.get(nodeid, len(self._order)) for nodeid in together}
        for nodeid in together:
            self.forget(nodeid)
        for at in range(min(taken.values()), len(self._order)):
            packet = self._order[at]
            missing = tuple(nodeid for nodeid in together if taken[nodeid] <= at)
            if missing and (packet.sender in together or len(missing) < len(together)):
                yield Delivery((packet,), missing)

    def forget(self, nodeid: int) -> None:
        """Stop delivering to a node that is gone."""
        self._taken.pop(nodeid, None)
        self._next.pop(nodeid, None)
