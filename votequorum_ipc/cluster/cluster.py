"""The cluster: nodes, the network between them, virtual time, and the clients' connections.

Each method carries out an input completely: rings form, and all nodes of a partition get the multicasts in
the same order. It returns everything that clients got, in order. There are two exceptions. A membership
change may wait for a quorum device, until the device polls or `advance` passes its sync timeout. And with a
`Latency`, multicasts take time as in corosync, until `advance` or `settle` delivers them.

The id of a ring has its lowest node id, and a sequence that is four more than any that its nodes have seen. A
node that starts continues from its stored sequence. It is alone in its first ring, as with knet, whose links
come up after the node. Source: exec/totemsrp.c and exec/sync.c of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from math import inf

from ..errors import Library
from ..types import RingId
from .config import ClusterConfig
from .effects import NANOSECONDS, Clock, Timer
from .membership import Delivery, Latency, Membership, Packet
from .messages import Conn, ConnectionClosed, Output, Request, ServiceKind
from .node import NodeModel
from .rules import check_ranges, effective_rules
from .state import Disk

RING_SEQ_STEP = 4
"""The sequence of a new ring exceeds the highest one that its nodes have seen by this much."""

_SERVICES_BEFORE = 3
"""Services that synchronise before votequorum: cmap, cpg and quorum."""

_LEAVING_LEGS = 10
"""How long a node takes to shut down, in legs of a multicast. The others have heard of it by then."""

Outputs = list[tuple[Conn, Output]]
"""What clients got, in order."""


def usually_speaks_first(members: tuple[int, ...]) -> int:
    """Return the position of the member that usually speaks first in a new ring. The others follow by id.

    Members speak in the order of their ids, as the token goes round. For each service that synchronises, the
    turn to begin moves back by one member. Real rings of up to 6 nodes did so, and most larger ones
    (`tests/against_corosync/test_on_real.py`).
    """
    return -_SERVICES_BEFORE % len(members)


class Cluster:
    """A cluster of nodes on one network. At time 0, all are down.

    `disks` has what each node has stored, by node id. It outlives the node's processes, and a test may change
    it while the node is down. Without a `latency`, multicasts arrive at once, which is kinder than corosync.
    Raises `ConfigurationError` if corosync would not start.
    """

    def __init__(self, config: ClusterConfig, latency: Latency | None = None) -> None:
        self.rules = effective_rules(config)
        self.config = config
        self.latency = latency
        self.disks = {nodeid: Disk() for nodeid in config.nodeids}
        self._nodes: dict[int, NodeModel] = {}
        self._segment = dict.fromkeys(config.nodeids, 0)
        self.speaks_first: dict[tuple[int, ...], int] = {}
        """The position of the member that speaks first, for rings where it is not `usually_speaks_first`.
        Rings are given by their members. With a latency, the order follows from the latency."""
        self._membership: dict[int, Membership] = {}
        self._clock = Clock()
        self._leaving: dict[int, int] = {}
        """The nodes that are shutting down, and when each will be gone."""
        self._packets = 0
        self._connects = 0
        self._outputs: Outputs = []

    @property
    def now(self) -> float:
        """Virtual seconds since the cluster was made."""
        return self._clock.now / NANOSECONDS

    @property
    def nodes(self) -> dict[int, NodeModel]:
        """The nodes that are up, sorted by id, without those that are shutting down. For reading only."""
        return {nodeid: node for nodeid, node in sorted(self._nodes.items()) if nodeid not in self._leaving}

    def node(self, nodeid: int) -> NodeModel:
        """Return a node that is up, for reading only. Raises `Library` if it is down."""
        node = self._nodes.get(nodeid)
        if node is None or nodeid in self._leaving:
            self._check_ids([nodeid])
            raise Library(f"node {nodeid} is down")
        return node

    def is_synchronising(self, nodeid: int) -> bool:
        """Whether a membership change of this node still waits for a quorum device or for multicasts."""
        self.node(nodeid)
        return self._membership[nodeid].synchronising

    def partitions(self) -> list[tuple[int, ...]]:
        """Return the members of each partition, sorted, with nodes that are shutting down."""
        return [membership.members for membership in self._memberships()]

    # -- nodes and network ---------------------------------------------------------------------------

    def up(self, *nodeids: int) -> Outputs:
        """Start nodes; those that are up already stay as they are."""
        self._check_ids(nodeids)
        for nodeid in sorted(set(nodeids) & self._leaving.keys()):
            self._stop(nodeid)
        for nodeid in sorted(set(nodeids) - self._nodes.keys()):
            self._start(nodeid)
            self._form_ring((nodeid,))
        self._reshape()
        return self._take()

    def kill(self, *nodeids: int) -> Outputs:
        """Crash nodes; those that are down already stay down."""
        self._check_ids(nodeids)
        for nodeid in sorted(set(nodeids) & self._nodes.keys()):
            self._stop(nodeid)
        self._reshape()
        return self._take()

    def leave(self, *nodeids: int) -> Outputs:
        """Shut nodes down in order; those that are down already stay down. With a latency they are gone a
        moment after the others have heard of it."""
        self._check_ids(nodeids)
        leaving = sorted((set(nodeids) & self._nodes.keys()) - self._leaving.keys())
        for nodeid in leaving:
            self._close_connections(nodeid)
            self._nodes[nodeid].announce_leaving()
            self._settle(self._membership[nodeid])
        for nodeid in leaving:
            if self.latency is None:
                self._stop(nodeid)
            else:
                self._leaving[nodeid] = self._clock.now + _LEAVING_LEGS * self.latency.leg(nodeid)
        self._reshape()
        return self._take()

    def partition(self, *groups: Collection[int]) -> Outputs:
        """Cut the network: nodes hear those of their own group only. Nodes in no group form one more. Nodes
        that are down belong to groups too; it matters when they start."""
        self.check_groups(*groups)
        self._segment = dict.fromkeys(self.config.nodeids, len(groups))
        for number, group in enumerate(groups):
            self._segment.update(dict.fromkeys(group, number))
        self._reshape()
        return self._take()

    def check_groups(self, *groups: Collection[int]) -> None:
        """Raise `ValueError` if `partition` would refuse these groups."""
        named = [nodeid for group in groups for nodeid in group]
        self._check_ids(named)
        if len(set(named)) != len(named):
            raise ValueError("a node is in two groups")

    def heal(self) -> Outputs:
        """Repair the network: every node hears every other."""
        return self.partition()

    def reform(self, *nodeids: int) -> Outputs:
        """Let the partitions of these nodes lose their token, and form new rings with the same members."""
        for members in sorted({self._membership[self.node(nodeid).nodeid].members for nodeid in nodeids}):
            self._form_ring(members)
        return self._take()

    def reload(self, config: ClusterConfig) -> Outputs:
        """Let every node that is up read a changed configuration (`corosync-cfgtool -R`).

        New nodes start with `up`. Raises `ValueError` if a node that is up is missing, or if the provider
        changes, which takes a restart. Raises `ConfigurationError` for numbers that corosync cannot hold.
        """
        if missing := self._nodes.keys() - set(config.nodeids):
            raise ValueError(f"these nodes are up and not in the new configuration: {sorted(missing)}")
        if config.provider != self.config.provider:
            raise ValueError("a reload does not change the quorum provider")
        check_ranges(config)
        self.config = config
        for nodeid in config.nodeids:
            self.disks.setdefault(nodeid, Disk())
            self._segment.setdefault(nodeid, 0)
        for node in self._nodes.values():
            node.reload(config)
        for membership in self._memberships():
            self._settle(membership)
        return self._take()

    def reconfigure(self, nodeid: int, config: ClusterConfig) -> Outputs:
        """Let one running node read its own configuration, as after a write to its cmap.

        Raises `ConfigurationError` for numbers that corosync cannot hold. The node keeps this configuration
        until the next `reload`.
        """
        node = self.node(nodeid)
        check_ranges(config)
        node.reload(config)
        return self._finish(nodeid)

    def cancel_wait_for_all(self, nodeid: int) -> Outputs:
        """Cancel wait_for_all for a node's partition, as cmap's cancel_wait_for_all does."""
        self.node(nodeid).cancel_wait_for_all()
        return self._finish(nodeid)

    # -- time ----------------------------------------------------------------------------------------

    def next_deadline(self) -> float | None:
        """Return the virtual time in seconds when something happens next; None if nothing will."""
        instant = self._next_instant()
        return None if instant == inf else instant / NANOSECONDS

    def advance(self, seconds: float) -> Outputs:
        """Let time pass. Everything happens at the moment when it is due."""
        if seconds < 0:
            raise ValueError("time does not run backwards")
        end = self._clock.now + round(seconds * NANOSECONDS)
        while (instant := self._next_instant()) <= end:
            self._happen_at(instant)
        self._clock.now = end
        return self._take()

    @property
    def is_settled(self) -> bool:
        """Whether no multicast is under way and no node is shutting down. Timers may still run."""
        return not self._leaving and not any(membership.under_way for membership in self._memberships())

    def settle(self) -> Outputs:
        """Let time pass until the cluster `is_settled`. Without a latency it already is."""
        while not self.is_settled:
            self._happen_at(self._next_instant())
        return self._take()

    def _next_instant(self) -> float:
        arrivals = (membership.next_due() for membership in self._memberships())
        instants = [*arrivals, *self._leaving.values(), *(timer[0] for timer in self._timers())]
        return max(min(instants, default=inf), self._clock.now)

    def _happen_at(self, instant: float) -> None:
        """Let what is due now happen: multicasts arrive, else nodes are gone, else one timer goes off."""
        self._clock.now = int(instant)
        if arriving := [each for each in self._memberships() if each.next_due() <= instant]:
            for membership in arriving:
                self._settle(membership)
        elif gone := [nodeid for nodeid, end in sorted(self._leaving.items()) if end <= instant]:
            for nodeid in gone:
                self._stop(nodeid)
            self._reshape()
        else:
            _, nodeid, timer = min(self._timers())
            self._nodes[nodeid].fire(timer)
            self._settle(self._membership[nodeid])

    def _timers(self) -> list[tuple[int, int, Timer]]:
        return [
            (deadline, nodeid, timer)
            for nodeid, node in self._nodes.items()
            for timer, deadline in node.effects.deadlines.items()
        ]

    # -- clients -------------------------------------------------------------------------------------

    def connect(self, nodeid: int, service: ServiceKind) -> Conn:
        """Connect a client to a node's service. Raises `Library` if the node is down or lacks the service."""
        node = self.node(nodeid)
        if service == ServiceKind.VOTEQUORUM and not self.config.provider:
            raise Library("there is no votequorum: no quorum provider is configured")
        self._connects += 1
        conn = Conn(nodeid, ServiceKind(service), self._connects)
        node.connect(conn)
        return conn

    def disconnect(self, conn: Conn) -> Outputs:
        """Disconnect a client. Does nothing if its node is gone already."""
        node = self._nodes.get(conn.nodeid)
        if node is None or conn not in node.conns:
            return []
        node.disconnect(conn)
        return self._finish(conn.nodeid)

    def request(self, conn: Conn, request: Request) -> Outputs:
        """Handle a client's request. Raises `Library` if the connection is closed. The response may come
        later: clients of the quorum service wait while the membership synchronises."""
        node = self.node(conn.nodeid)
        if conn not in node.conns:
            raise Library("the connection is closed")
        node.request(conn, request)
        return self._finish(conn.nodeid)

    def _check_ids(self, nodeids: Iterable[int]) -> None:
        unknown = set(nodeids) - set(self.config.nodeids)
        if unknown:
            raise ValueError(f"no such node: {', '.join(map(str, sorted(unknown)))}")

    def _memberships(self) -> list[Membership]:
        distinct = dict.fromkeys(self._membership.values())
        return sorted(distinct, key=lambda membership: membership.members)

    def _start(self, nodeid: int) -> None:
        self.disks[nodeid].ring_seq += 1
        self._nodes[nodeid] = NodeModel(nodeid, self.config, self.disks[nodeid], self._clock)

    def _stop(self, nodeid: int) -> None:
        self._close_connections(nodeid)
        self._leaving.pop(nodeid, None)
        self._membership[nodeid].forget(nodeid)
        del self._nodes[nodeid], self._membership[nodeid]

    def _close_connections(self, nodeid: int) -> None:
        node = self._nodes[nodeid]
        for conn in list(node.conns):
            node.disconnect(conn)
            self._outputs.append((conn, ConnectionClosed()))

    def _reshape(self) -> None:
        """Form the rings that the network allows, unless they exist already."""
        wanted: dict[int, list[int]] = {}
        for nodeid in sorted(self._nodes):
            wanted.setdefault(self._segment[nodeid], []).append(nodeid)
        for members in sorted(tuple(nodeids) for nodeids in wanted.values()):
            if any(self._membership[nodeid].members != members for nodeid in members):
                self._form_ring(members)

    def _form_ring(self, members: tuple[int, ...]) -> None:
        disks = [self.disks[nodeid] for nodeid in members]
        ring_id = RingId(members[0], max(disk.ring_seq for disk in disks) + RING_SEQ_STEP)
        for disk in disks:
            disk.ring_seq = ring_id.seq
        self._recover(members)
        membership = Membership(ring_id, members, self.latency)
        for nodeid in members:
            self._membership[nodeid] = membership
        self._synchronise(membership)

    def _recover(self, members: tuple[int, ...]) -> None:
        """Deliver the remaining messages of the old rings before the new ring forms."""
        for nodeids in self._by_ring(members):
            if nodeids[0] in self._membership:
                for delivery in self._membership[nodeids[0]].recover(nodeids):
                    self._hand_over(delivery)

    def _by_ring(self, members: tuple[int, ...]) -> Collection[list[int]]:
        """Group the nodes by the ring that they come from."""
        rings: dict[RingId, list[int]] = {}
        for nodeid in members:
            rings.setdefault(self._nodes[nodeid].ring_id, []).append(nodeid)
        return rings.values()

    def _synchronise(self, membership: Membership) -> None:
        self._sync_init(membership)
        for nodeid in membership.members:
            self._nodes[nodeid].sync_process()
        self._settle(membership)

    def _sync_init(self, membership: Membership) -> None:
        """Begin a membership change, up to votequorum's turn. The quorum service has nothing to tell others.
        The nodes learn about each other's processes at once, whatever the latency."""
        membership.synchronising = True
        members = membership.members
        along = {nodeid: each for each in map(frozenset, self._by_ring(members)) for nodeid in each}
        for nodeid in members:
            self._nodes[nodeid].sync_init(members, membership.ring_id)
        processes = [
            process
            for nodeid in members
            for process in self._nodes[nodeid].groups.processes
            if process.nodeid == nodeid
        ]
        for nodeid in members:
            self._nodes[nodeid].groups.synchronise(along[nodeid], members, membership.ring_id, processes)
        for nodeid in members:
            self._nodes[nodeid].quorum.synchronise(along[nodeid], members, membership.ring_id)

    def _settle(self, membership: Membership) -> None:
        """Deliver the multicasts that are due, and end the membership change if nothing holds it back."""
        self._deliver(membership)
        if not membership.synchronising or membership.under_way:
            return
        nodes = [self._nodes[nodeid] for nodeid in membership.members]
        if not any(node.waits_for_device for node in nodes):
            membership.synchronising = False
            for node in nodes:
                node.activate_votequorum()
            self._deliver(membership)

    def _deliver(self, membership: Membership) -> None:
        members = membership.members
        first = self.speaks_first.get(members, usually_speaks_first(members))
        self._collect(membership, (*members[first:], *members[:first]))
        while (delivery := membership.take(self._clock.now)) is not None:
            self._hand_over(delivery)
            self._collect(membership, delivery.nodeids)

    def _hand_over(self, delivery: Delivery) -> None:
        for nodeid in delivery.nodeids:
            deliver = self._nodes[nodeid].deliver
            for packet in delivery.packets:
                for message in packet.messages:
                    deliver(message, packet.sender)

    def _collect(self, membership: Membership, nodeids: Collection[int]) -> None:
        """Collect the multicasts and outputs of these nodes."""
        for nodeid in nodeids:
            node = self._nodes[nodeid]
            effects = node.effects
            if effects.multicasts:
                self._packets += 1
                packet = Packet(self._clock.now, self._packets, nodeid, tuple(effects.multicasts))
                membership.send(packet)
                effects.multicasts.clear()
            if effects.outputs:
                self._outputs.extend(output for output in effects.outputs if output[0] in node.conns)
                effects.outputs.clear()

    def _finish(self, nodeid: int) -> Outputs:
        """Carry out what an input has caused on its node."""
        self._settle(self._membership[nodeid])
        return self._take()

    def _take(self) -> Outputs:
        outputs, self._outputs = self._outputs, []
        return outputs
