"""A totem ring and its in-flight multicasts.

Totem puts all multicasts of a ring into one total order. Every node receives them in that order, but not at
the same time. A `Latency` determines how long it takes for a packet to be sequenced (assigned its position
in the order), and how long it then takes to reach each node. Each delay is computed from a seed and the
packet number, without any hidden state, so a copy of a cluster behaves like the original. Without a
`Latency`, multicasts are delivered immediately.

The ring keeps one ordered list of packets and each node's position in it. If several packets are due for
a node, we deliver them as one batch, which keeps rings with hundreds of nodes fast.

When several nodes move to a new ring together, they first catch up with each other. If any of them has sent
or received a packet, we deliver that packet to all of them. The other in-flight packets are lost.

Source: extended virtual synchrony, as implemented by the recovery protocol in exec/totemsrp.c of corosync
3.1.7.
"""

from __future__ import annotations

import bisect
import heapq
import itertools
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from ..types import RingId
from .effects import NANOSECONDS
from .messages import Multicast

_TICK = 10_000
"""The resolution of delivery times, in nanoseconds. Rounding reduces the number of steps to simulate."""

_TICKS_PER_SECOND = NANOSECONDS // _TICK

_HASH_RANGE = 2**64
"""The number of distinct values that `hash()` can return."""

_TRIM_THRESHOLD = 100
"""How many delivered packets may pile up before we discard them.

If nothing is left in flight, we discard them right away.
"""


@dataclass(frozen=True, slots=True)
class Latency:
    """How long multicasts take to arrive in a simulated cluster.

    Each multicast incurs two delays. The first is the time it takes totem to assign the multicast a
    position in the total order. The second is the time it then takes to reach a particular node. Both delays
    are pseudorandom, and are rounded to a multiple of 10 microseconds.

    Args:
        least: The minimum duration of each delay, in seconds.
        most: The maximum duration of each delay, in seconds.
        seed: The random seed. The same seed always gives the same delays.

    Raises:
        ValueError: If `least` is negative or greater than `most`.
    """

    least: float = 0.0005
    most: float = 0.005
    seed: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.least <= self.most:
            raise ValueError(
                f"latency must satisfy 0 <= least <= most, got least={self.least} and most={self.most}"
            )

    def leg(self, *what: int) -> int:
        """Return a pseudorandom delay for one leg of a packet's journey, in nanoseconds.

        The same arguments always give the same delay.
        """
        # Hashes of integer tuples are well mixed and, unlike those of strings, the same in every process.
        # A hash is signed, so we add 0.5 to get a fraction between 0 and 1.
        fraction = hash((self.seed, what)) / _HASH_RANGE + 0.5
        seconds = self.least + (self.most - self.least) * fraction
        return round(seconds * _TICKS_PER_SECOND) * _TICK


class Packet(NamedTuple):
    """A batch of messages that a node multicasts together."""

    instant: int
    """When the packet was sent, in virtual time.

    If the ring has latency, `Membership.send` moves this forward to the time when the packet is sequenced.
    """
    number: int
    """A unique number, which breaks ties between packets with the same `instant`."""
    sender: int
    messages: tuple[Multicast, ...]


class Delivery(NamedTuple):
    """A batch of packets, and the nodes to deliver them to."""

    packets: Sequence[Packet]
    nodeids: tuple[int, ...]


@dataclass(slots=True, eq=False)
class Membership:
    """A ring, together with the multicasts that are in flight on it.

    All members of the ring share one `Membership` object. A node keeps using it until it joins another ring.
    """

    ring_id: RingId
    members: tuple[int, ...]
    latency: Latency | None = None
    synchronizing: bool = True
    """True while the nodes are exchanging state or waiting for a quorum device."""
    stalled: bool = False
    """True if a member is unreachable. In that case the token can't circulate, so all multicasts stop."""
    departed: set[int] = field(default_factory=set)
    """The members that have shut down cleanly. The others drop them without waiting for a timeout."""
    _immediate: deque[Packet] = field(default_factory=deque)
    """The packets that are waiting to be delivered. Only used if `latency` is None."""
    _order: list[Packet] = field(default_factory=list)
    """The packets, in the order in which the nodes receive them. Only used if `latency` is set."""
    _positions: dict[int, int] = field(default_factory=dict)
    """Maps each node id to the number of packets from `_order` that the node has received."""
    _next_deliveries: list[tuple[int, int, int]] = field(default_factory=list)
    """A heap of (due time, packet number, node id) for each node's next packet. Entries may be stale."""
    _last_ordered: dict[int, int] = field(default_factory=dict)
    """The timestamp of each sender's latest packet. We use it to keep a sender's packets in order."""

    def __post_init__(self) -> None:
        if self.latency is not None:
            self._positions = dict.fromkeys(self.members, 0)

    @property
    def in_flight(self) -> bool:
        """Whether any multicast is still waiting to be delivered."""
        return bool(self._immediate) or self._first_due() != inf

    def send(self, packet: Packet) -> None:
        """Queue a packet for delivery to all members of the ring."""
        if self.latency is None:
            self._immediate.append(packet)
            return
        instant = packet.instant + self.latency.leg(packet.number)
        instant = max(instant, self._last_ordered.get(packet.sender, 0))
        self._last_ordered[packet.sender] = instant
        packet = packet._replace(instant=instant)
        # Packets that were already delivered have earlier timestamps, so the new one always goes after them.
        index = bisect.bisect(self._order, packet)
        self._order.insert(index, packet)
        for nodeid, position in self._positions.items():
            if position == index:
                heapq.heappush(self._next_deliveries, (self._due(packet, nodeid), packet.number, nodeid))

    def take(self, now: int) -> Delivery | None:
        """Remove and return the next delivery, or None if none is due at time `now`."""
        if self._immediate:
            return Delivery((self._immediate.popleft(),), self.members)
        if self.next_due() > now:
            return None
        _, _, nodeid = heapq.heappop(self._next_deliveries)
        packets = []
        for packet in itertools.islice(self._order, self._positions[nodeid], None):
            due = self._due(packet, nodeid)
            if due > now:
                heapq.heappush(self._next_deliveries, (due, packet.number, nodeid))
                break
            packets.append(packet)
        self._positions[nodeid] += len(packets)
        if self._positions[nodeid] >= min(len(self._order), _TRIM_THRESHOLD):
            self._trim()
        return Delivery(packets, (nodeid,))

    def next_due(self) -> float:
        """Return the time of the next scheduled delivery.

        The result is infinity if nothing is scheduled, or if the ring is stalled.
        """
        if self.stalled:
            return inf
        return self._first_due()

    def _first_due(self) -> float:
        """Drop stale entries from the top of the heap, and return the earliest due time."""
        while self._next_deliveries:
            due, number, nodeid = self._next_deliveries[0]
            position = self._positions.get(nodeid, len(self._order))
            if position < len(self._order) and self._order[position].number == number:
                return due
            heapq.heappop(self._next_deliveries)
        return inf

    def _due(self, packet: Packet, nodeid: int) -> int:
        assert self.latency is not None
        return packet.instant + self.latency.leg(packet.number, nodeid)

    def _trim(self) -> None:
        """Discard the packets that every node has received."""
        delivered = min(self._positions.values())
        if delivered > 0:
            del self._order[:delivered]
            for nodeid in self._positions:
                self._positions[nodeid] -= delivered

    def recover(self, together: Collection[int]) -> Iterator[Delivery]:
        """Remove a group of nodes from this ring, and yield the packets that they still need to receive.

        Args:
            together: The ids of the nodes, which must all be moving to the same new ring.
        """
        positions = {nodeid: self._positions.pop(nodeid, len(self._order)) for nodeid in together}
        for index in range(min(positions.values()), len(self._order)):
            packet = self._order[index]
            missing = tuple(nodeid for nodeid in together if positions[nodeid] <= index)
            is_recoverable = packet.sender in together or len(missing) < len(together)
            if missing and is_recoverable:
                yield Delivery((packet,), missing)

    def forget(self, nodeid: int) -> None:
        """Stop delivering packets to a node. Call this when the node goes down."""
        self._positions.pop(nodeid, None)
