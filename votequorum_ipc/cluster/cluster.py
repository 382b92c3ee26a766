"""The cluster model: nodes, the network between them, virtual time, and client connections.

Each method feeds one input to the cluster and returns everything that was sent to clients as a result. By the
time it returns, any new rings have normally formed, and all nodes in a partition have received the same
multicasts in the same order. In three cases, though, virtual time has to pass first:

- A membership change waits for a quorum device to poll, or for its sync timeout to expire.
- With a `Latency`, multicasts stay in flight until `advance` or `settle` delivers them.
- With `detection_delay`, nodes notice a failure only after corosync's timeouts (see `detection`).

A ring id consists of the lowest member's id and a sequence number. A new ring takes the highest sequence
number that any of its members has seen, and adds four. A node stores its sequence number on disk, so the
count continues after a restart. Every node starts out in a ring of its own, because knet's links only come up
after the node has started.

Source: exec/totemsrp.c and exec/sync.c of corosync 3.1.7.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from math import inf

from ..errors import Library
from ..types import RingId
from .config import ClusterConfig
from .detection import FailureDetector
from .effects import NANOSECONDS, Clock, Timer
from .groups import Process
from .links import LinkTimers
from .membership import Delivery, Latency, Membership, Packet
from .messages import Conn, ConnectionClosed, Multicast, Output, Request, ServiceKind
from .node import NodeModel
from .rules import check_ranges, effective_rules
from .send_queues import SendQueues
from .state import Disk

RING_SEQ_STEP = 4
"""The increment between the sequence numbers of successive rings."""

_SERVICES_BEFORE_VOTEQUORUM = 3
"""The number of services that synchronize before votequorum: cmap, cpg and quorum."""

_SHUTDOWN_DELAY_FACTOR = 10
"""The duration of a clean shutdown, as a multiple of the network delay (see `Latency.leg`).

This is long enough for the other nodes to receive the announcement that the node is leaving.
"""

Outputs = list[tuple[Conn, Output]]
"""The responses and events sent to clients, in order."""


def usually_speaks_first(members: tuple[int, ...]) -> int:
    """Return the index of the member that typically sends first when votequorum synchronizes a new ring.

    The token then visits the other members in id order, and each sends in turn. Three services synchronize
    before votequorum, and with each service the first sender moves one place backward around the ring.
    Starting from index 0, that brings us to the third member from the end.

    When we compared this rule with real corosync, it held for all rings of up to 6 nodes and for most larger
    ones (see `tests/against_corosync/test_recorded_scenarios.py`).
    """
    return -_SERVICES_BEFORE_VOTEQUORUM % len(members)


class Cluster:
    """A model of a cluster on one network. Initially all nodes are down and the time is 0.

    Methods that take node ids raise `ValueError` for an id that is not configured.

    Args:
        config: The configuration of all nodes.
        latency: How long multicasts take to arrive. By default, the model delivers them immediately.
        detection_delay: If True, a crash, hang or partition is detected only after the token and consensus
            timeouts. In addition, a client that connects to the quorum service during a membership change
            doesn't have to wait for the change to complete, and sees the old quorum state.

    Attributes:
        disks: Each node's persistent state, by node id. A test may modify it while the node is down.
        speaks_first: Overrides `usually_speaks_first` for specific rings. For example, `{(1, 2, 3): 2}` means
            that node 3 (at index 2) sends first in the ring of nodes 1, 2 and 3. If `latency` is set, the
            simulated delays determine the order instead.

    Raises:
        ConfigurationError: If corosync would reject `config` at startup.
    """

    _links: LinkTimers | None = None
    """Only set by `_delay_links`."""

    _unreachable: Collection[frozenset[int]] = ()
    """The pairs of nodes that have no working link. Only set by `_set_network`."""

    _send_queues: SendQueues | None = None
    """Only set by `_hold_cpg_multicasts`."""

    def __init__(
        self, config: ClusterConfig, latency: Latency | None = None, *, detection_delay: bool = False
    ) -> None:
        self.rules = effective_rules(config)
        self.config = config
        self.latency = latency
        self.detection_delay = detection_delay
        self.disks = {nodeid: Disk() for nodeid in config.nodeids}
        self.speaks_first: dict[tuple[int, ...], int] = {}
        self._startup_rules = self.rules
        self._nodes: dict[int, NodeModel] = {}
        self._segment = dict.fromkeys(config.nodeids, 0)
        self._membership: dict[int, Membership] = {}
        self._clock = Clock()
        self._detector = FailureDetector(self._clock)
        if detection_delay:
            self._detector.configure(config)
        # Maps each node that is shutting down to the time at which it stops.
        self._leaving: dict[int, int] = {}
        # Maps each paused node to the time at which it was paused.
        self._paused: dict[int, int] = {}
        # Maps each node that has just started to the time at which its links come up.
        self._joining: dict[int, int] = {}
        self._packet_count = 0
        self._connection_count = 0
        self._outputs: Outputs = []

    @property
    def now(self) -> float:
        """The virtual time since the cluster was created, in seconds."""
        return self._clock.now / NANOSECONDS

    @property
    def nodes(self) -> dict[int, NodeModel]:
        """The nodes that are up and not shutting down, sorted by id. Callers must not modify the nodes."""
        return {nodeid: node for nodeid, node in sorted(self._nodes.items()) if nodeid not in self._leaving}

    def node(self, nodeid: int) -> NodeModel:
        """Return the model of a node. The caller must not modify it.

        Raises:
            Library: If the node is down.
        """
        node = self._nodes.get(nodeid)
        if node is None or nodeid in self._leaving:
            self._check_ids([nodeid])
            raise Library(f"node {nodeid} is down")
        return node

    def is_synchronising(self, nodeid: int) -> bool:
        """Return whether a node's membership change is still waiting for multicasts or a quorum device."""
        self.node(nodeid)
        return self._membership[nodeid].synchronizing

    def is_paused(self, nodeid: int) -> bool:
        """Return whether a node is paused."""
        return nodeid in self._paused

    def _has_token(self, nodeid: int) -> bool:
        """Return whether the token circulates in a node's ring."""
        return not self._membership[nodeid].stalled

    def partitions(self) -> list[tuple[int, ...]]:
        """Return a sorted tuple of node ids for each ring. Nodes that are shutting down are included.

        Rings can overlap while a node is paused or has not yet detected a failure.
        """
        return [membership.members for membership in self._memberships()]

    # Nodes and network

    def _delay_links(self) -> None:
        """From now on, links take as long to come up as real ones. This needs `detection_delay`."""
        self._links = LinkTimers(self._clock, self.config)
        self._update_rings()

    def up(self, *nodeids: int) -> Outputs:
        """Start nodes. Nodes that are already up are ignored.

        Raises:
            ConfigurationError: If `reload` has installed a configuration that corosync would reject at
                startup.
        """
        return self._up(nodeids, link_delay=0)

    def _up_alone(self, *nodeids: int) -> Outputs:
        """Like `up`, but each node stays in a ring of its own until its links have come up."""
        return self._up(nodeids, self._detector.link_delay)

    def _up(self, nodeids: Collection[int], link_delay: int) -> Outputs:
        self._check_ids(nodeids)
        # Deriving the rules takes time linear in the cluster size, so we only do it once per configuration.
        if self._startup_rules.config is not self.config and set(nodeids) - self.nodes.keys():
            self._startup_rules = effective_rules(self.config)
        for nodeid in sorted(set(nodeids) & self._leaving.keys()):
            self._complete_shutdown(nodeid)
        for nodeid in sorted(set(nodeids) - self._nodes.keys()):
            self._start(nodeid)
            self._form_ring((nodeid,))
            if link_delay:
                self._joining[nodeid] = self._clock.now + link_delay
        self._update_rings()
        return self._take_outputs()

    def kill(self, *nodeids: int) -> Outputs:
        """Crash nodes. Nodes that are already down are ignored."""
        self._check_ids(nodeids)
        for nodeid in sorted(set(nodeids) & self._nodes.keys()):
            self._stop(nodeid)
        self._update_rings()
        return self._take_outputs()

    def leave(self, *nodeids: int) -> Outputs:
        """Shut nodes down cleanly. Nodes that are already down are ignored.

        A paused node is resumed before it shuts down. If the cluster has a `latency`, the nodes keep running
        briefly so that they can announce the shutdown.
        """
        self._check_ids(nodeids)
        leaving = sorted(set(nodeids) & self.nodes.keys())
        self._resume(leaving)
        for nodeid in leaving:
            self._close_connections(nodeid)
            self._nodes[nodeid].announce_leaving()
            self._settle(self._membership[nodeid])
            self._send_held(self._membership[nodeid])
        for nodeid in leaving:
            if self.latency is None:
                self._complete_shutdown(nodeid)
            else:
                self._leaving[nodeid] = self._clock.now + _SHUTDOWN_DELAY_FACTOR * self.latency.leg(nodeid)
        self._update_rings()
        return self._take_outputs()

    def pause(self, *nodeids: int) -> Outputs:
        """Freeze nodes, as SIGSTOP does. Nodes that are down or already paused are ignored.

        A paused node keeps its connections but handles no requests, multicasts or timers. The other nodes
        treat it as failed.
        """
        self._check_ids(nodeids)
        for nodeid in set(nodeids) & self.nodes.keys():
            self._paused.setdefault(nodeid, self._clock.now)
        self._update_rings()
        return self._take_outputs()

    def resume(self, *nodeids: int) -> Outputs:
        """Unfreeze nodes, as SIGCONT does. Nodes that are not paused are ignored."""
        self._check_ids(nodeids)
        self._resume(nodeids)
        return self._take_outputs()

    def partition(self, *groups: Collection[int]) -> Outputs:
        """Partition the network so that nodes can only reach the nodes in their own group.

        Any nodes that you don't list form a group of their own. A node that is down joins its group when it
        starts.

        Raises:
            ValueError: If a node is listed twice.
        """
        return self._set_network(groups, unreachable=())

    def _set_network(
        self, groups: Collection[Collection[int]], unreachable: Collection[frozenset[int]]
    ) -> Outputs:
        """Like `partition`, but the `unreachable` pairs of nodes also have no working link."""
        self.check_groups(*groups)
        self._unreachable = unreachable
        # Segment 0 has the unlisted nodes, including those that a reload adds later.
        self._segment = dict.fromkeys(self.config.nodeids, 0)
        for number, group in enumerate(groups, 1):
            self._segment.update(dict.fromkeys(group, number))
        self._update_rings()
        return self._take_outputs()

    def check_groups(self, *groups: Collection[int]) -> None:
        """Raise `ValueError` if `groups` are not valid arguments for the `partition` method."""
        seen: set[int] = set()
        for group in groups:
            self._check_ids(group)
            for nodeid in group:
                if nodeid in seen:
                    raise ValueError(f"node {nodeid} is listed in more than one group")
                seen.add(nodeid)

    def heal(self) -> Outputs:
        """Repair the network, so that all nodes can reach each other again."""
        return self.partition()

    def reform(self, *nodeids: int) -> Outputs:
        """Simulate a token loss on the given nodes.

        Each affected ring is replaced by a new ring with the same members. If a ring is already stalled
        because a member is unreachable, we leave it alone.

        Raises:
            Library: If one of the nodes is down.
        """
        rings = set()
        for nodeid in nodeids:
            self.node(nodeid)
            membership = self._membership[nodeid]
            if not membership.stalled:
                rings.add(membership.members)
        for members in sorted(rings):
            self._form_ring(members)
        return self._take_outputs()

    def reload(self, config: ClusterConfig) -> Outputs:
        """Reload the configuration on every running node, like `corosync-cfgtool -R`.

        Nodes that the new configuration adds must be started with `up`.

        Raises:
            ValueError: If `config` omits a running node or changes the quorum provider.
            ConfigurationError: If a numeric setting is out of range.
        """
        missing = self._nodes.keys() - set(config.nodeids)
        if missing:
            raise ValueError(f"running nodes are missing from the new configuration: {sorted(missing)}")
        if config.provider != self.config.provider:
            raise ValueError("the quorum provider cannot be changed by a reload")
        check_ranges(config)
        self.config = config
        if self.detection_delay:
            self._detector.configure(config)
        if self._links is not None:
            self._links.configure(config)
        for nodeid in config.nodeids:
            self.disks.setdefault(nodeid, Disk())
            self._segment.setdefault(nodeid, 0)
        for node in self._nodes.values():
            node.reload(config)
        for membership in self._memberships():
            self._settle(membership)
        return self._take_outputs()

    def reconfigure(self, nodeid: int, config: ClusterConfig) -> Outputs:
        """Change the configuration of one running node, as if a client had modified its cmap keys.

        The change lasts until the next `reload`.

        Raises:
            ConfigurationError: If a numeric setting is out of range.
        """
        node = self.node(nodeid)
        check_ranges(config)
        node.reload(config)
        return self._finish(nodeid)

    def cancel_wait_for_all(self, nodeid: int) -> Outputs:
        """Cancel wait_for_all in a node's partition, like setting the key `quorum.cancel_wait_for_all`."""
        self.node(nodeid).cancel_wait_for_all()
        return self._finish(nodeid)

    # Time

    def next_deadline(self) -> float | None:
        """Return the virtual time of the next scheduled event in seconds, or None if there is none."""
        instant = self._next_instant()
        if instant == inf:
            return None
        return instant / NANOSECONDS

    def advance(self, seconds: float) -> Outputs:
        """Advance virtual time, processing each scheduled event at its due time.

        Raises:
            ValueError: If `seconds` is negative.
        """
        if seconds < 0:
            raise ValueError(f"seconds must not be negative, got {seconds}")
        self._run_until(self._clock.now + round(seconds * NANOSECONDS))
        return self._take_outputs()

    @property
    def is_settled(self) -> bool:
        """True if no multicast, start, shutdown or failure detection is pending. Timers may be running."""
        if self._leaving or self._joining or self._next_detection() != inf:
            return False
        return not any(membership.in_flight and not membership.stalled for membership in self._memberships())

    def settle(self) -> Outputs:
        """Advance virtual time until the cluster `is_settled`."""
        while not self.is_settled:
            self._step(self._next_instant())
        return self._take_outputs()

    def _has_final_rings(self) -> bool:
        """Return whether the cluster `is_settled`, and no membership change waits for a quorum device."""
        if not self.is_settled:
            return False
        return not any(ring.synchronizing and not ring.stalled for ring in self._memberships())

    def _complete_rings(self) -> None:
        """Like `settle`, but stand in for the quorum devices, so that all membership changes complete.

        A device keeps the vote that it has cast for its final ring. Without such a vote, it votes no.
        """
        self._settle_without_device_timeouts()
        votes = {}
        for nodeid, node in self._nodes.items():
            if self.is_synchronising(nodeid) and self._has_token(nodeid):
                votes[nodeid] = node._has_vote_for_ring
        self._cast_device_votes(votes)
        # Completing a change delivers the multicasts that the old ring queued, which can restore an old vote.
        self._cast_device_votes(votes)

    def _cast_device_votes(self, votes: dict[int, bool]) -> None:
        for nodeid, vote in votes.items():
            self._nodes[nodeid]._cast_device_vote(vote)
            self._settle(self._membership[nodeid])
        self._settle_without_device_timeouts()

    def _settle_without_device_timeouts(self) -> None:
        while not self.is_settled:
            for node in self._nodes.values():
                node.effects.cancel(Timer.QDEVICE)
            self._step(self._next_instant())

    def _run_until(self, end: int) -> None:
        while (instant := self._next_instant()) <= end:
            self._step(instant)
        self._clock.now = end

    def _next_instant(self) -> float:
        instants = [self._next_detection(), *self._leaving.values(), *self._joining.values()]
        for membership in self._memberships():
            instants.append(membership.next_due())
        for deadline, _, _ in self._timers():
            instants.append(deadline)
        return max(min(instants), self._clock.now)

    def _next_detection(self) -> float:
        """Return the time at which a node next notices that a peer is gone, or is back."""
        earliest = inf
        if self._links is not None:
            earliest = self._links.next_due()
        for nodeid in self._detector.waiting:
            if nodeid not in self._paused:
                earliest = min(earliest, self._detector.deadline(nodeid))
        return earliest

    def _step(self, instant: float) -> None:
        """Advance the clock to `instant`, and process the highest-priority kind of event that is due.

        Deliveries come first, followed by shutdowns, timers, and finally membership changes.
        """
        self._clock.now = int(instant)
        arriving = [membership for membership in self._memberships() if membership.next_due() <= instant]
        if arriving:
            for membership in arriving:
                self._settle(membership)
            return

        stopping = [nodeid for nodeid, end in sorted(self._leaving.items()) if end <= instant]
        if stopping:
            for nodeid in stopping:
                self._complete_shutdown(nodeid)
            self._update_rings()
            return

        expired = [timer for timer in self._timers() if timer[0] <= instant]
        if expired:
            _, nodeid, timer = min(expired)
            self._nodes[nodeid].fire(timer)
            self._settle(self._membership[nodeid])
            return

        self._joining = {nodeid: due for nodeid, due in self._joining.items() if due > instant}
        self._update_rings()

    def _timers(self) -> list[tuple[int, int, Timer]]:
        """Return (deadline, node id, timer) for every running timer, skipping paused nodes."""
        timers = []
        for nodeid, node in self._nodes.items():
            if node.effects.deadlines and nodeid not in self._paused:
                for timer, deadline in node.effects.deadlines.items():
                    timers.append((deadline, nodeid, timer))
        return timers

    # Clients

    def connect(self, nodeid: int, service: ServiceKind) -> Conn:
        """Connect a client to a node's service.

        Raises:
            Library: If the node is down or does not run the service.
        """
        node = self.node(nodeid)
        if service == ServiceKind.VOTEQUORUM and not self.config.provider:
            raise Library("votequorum is not available: no quorum provider is configured")
        self._connection_count += 1
        conn = Conn(nodeid, ServiceKind(service), self._connection_count)
        node.connect(conn, serve_during_sync=self.detection_delay)
        return conn

    def disconnect(self, conn: Conn) -> Outputs:
        """Disconnect a client. Does nothing if the connection is already closed."""
        node = self._nodes.get(conn.nodeid)
        if node is None or conn not in node.conns:
            return []
        node.disconnect(conn)
        return self._finish(conn.nodeid)

    def request(self, conn: Conn, request: Request) -> Outputs:
        """Handle a client's request.

        The response is deferred while the node is paused. Services other than votequorum also defer it
        during a membership change.

        Raises:
            Library: If the connection is closed.
        """
        node = self.node(conn.nodeid)
        if conn not in node.conns:
            raise Library("the connection is closed")
        if conn.nodeid in self._paused:
            node.defer(conn, request)
        else:
            node.request(conn, request)
        return self._finish(conn.nodeid)

    # Starting and stopping nodes

    def _check_ids(self, nodeids: Iterable[int]) -> None:
        unknown = set(nodeids) - set(self.config.nodeids)
        if unknown:
            raise ValueError(f"no such node: {', '.join(map(str, sorted(unknown)))}")

    def _start(self, nodeid: int) -> None:
        disk = self.disks[nodeid]
        disk.ring_seq += 1
        self._nodes[nodeid] = NodeModel(nodeid, self.config, disk, self._clock, self._startup_rules)
        if self._links is not None:
            self._links.reset(nodeid)

    def _stop(self, nodeid: int) -> None:
        self._close_connections(nodeid)
        self._leaving.pop(nodeid, None)
        self._paused.pop(nodeid, None)
        self._joining.pop(nodeid, None)
        self._detector.cancel(nodeid)
        if self._send_queues is not None:
            self._send_queues.discard(nodeid)
        self._membership.pop(nodeid).forget(nodeid)
        del self._nodes[nodeid]

    def _complete_shutdown(self, nodeid: int) -> None:
        membership = self._membership[nodeid]
        # A stalled ring can't deliver the shutdown announcement, so to the others this looks like a crash.
        if not membership.stalled:
            membership.departed.add(nodeid)
        self._stop(nodeid)

    def _resume(self, nodeids: Iterable[int]) -> None:
        resuming = sorted(self._paused.keys() & set(nodeids))
        if not resuming:
            return
        for nodeid in resuming:
            self._detector.resume(nodeid, paused_at=self._paused.pop(nodeid))
        # If a timer expired while its node was paused, it fires before the node hears from its peers.
        self._run_until(self._clock.now)
        self._update_rings()
        for nodeid in resuming:
            self._nodes[nodeid].handle_deferred_requests()
            self._settle(self._membership[nodeid])

    def _close_connections(self, nodeid: int) -> None:
        node = self._nodes[nodeid]
        for conn in list(node.conns):
            node.disconnect(conn)
            self._outputs.append((conn, ConnectionClosed()))

    # Forming rings

    def _memberships(self) -> list[Membership]:
        distinct = dict.fromkeys(self._membership.values())
        return sorted(distinct, key=lambda membership: membership.members)

    def _update_rings(self) -> None:
        """Update the rings to reflect the network changes that the nodes have detected so far."""
        if self._links is not None:
            self._links.update(self._group_by_segment(self._nodes.keys() - self._paused.keys()))
        if self.detection_delay or self._paused:
            self._stall_broken_rings()
        for members in self._reachable_groups():
            membership = self._membership[members[0]]
            is_one_ring = membership.members == members and self._current_members(membership) == members
            if not is_one_ring:
                if self._can_form_ring(members):
                    self._form_ring(members)
            elif membership.stalled:
                self._repair(membership)

    def _reachable_groups(self) -> list[tuple[int, ...]]:
        """Return the groups of running nodes that can reach each other."""
        running = self._nodes.keys() - self._paused.keys()
        if self._links is not None:
            groups = self._group_by_links(running)
        else:
            group_nodes = self._group_by_links if self._unreachable else self._group_by_segment
            groups = group_nodes(running - self._joining.keys())
            groups += [[nodeid] for nodeid in self._joining if nodeid in running]
        return sorted(tuple(sorted(group)) for group in groups)

    def _group_by_links(self, nodeids: Iterable[int]) -> list[list[int]]:
        """Group nodes so that all links within each group work.

        Links can fail, or come up, separately. A node that reaches only part of a working ring stays outside.
        """
        parts = []
        for ring in self._group_by_ring(tuple(sorted(nodeids))):
            parts += self._merge_connected([nodeid] for nodeid in ring)
        return self._merge_connected(parts)

    def _merge_connected(self, parts: Iterable[list[int]]) -> list[list[int]]:
        groups: list[list[int]] = []
        for part in parts:
            for group in groups:
                if self._are_connected((*group, *part)):
                    group += part
                    break
            else:
                groups.append(part)
        return groups

    def _group_by_segment(self, nodeids: Iterable[int]) -> list[list[int]]:
        """Group nodes by their side of the network partition."""
        segments: dict[int, list[int]] = {}
        for nodeid in nodeids:
            segments.setdefault(self._segment[nodeid], []).append(nodeid)
        return list(segments.values())

    def _are_connected(self, nodeids: tuple[int, ...]) -> bool:
        if self._links is not None and not self._links.are_up(nodeids):
            return False
        if any(pair.issubset(nodeids) for pair in self._unreachable):
            return False
        return len(self._group_by_segment(nodeids)) == 1 and self._paused.keys().isdisjoint(nodeids)

    def _current_members(self, membership: Membership) -> tuple[int, ...]:
        """Return the members that have neither stopped nor moved to another ring."""
        return tuple(nodeid for nodeid in membership.members if self._membership.get(nodeid) is membership)

    def _stall_broken_rings(self) -> None:
        """Mark a ring as stalled if its token can't circulate, and start its members' token timers."""
        for membership in self._memberships():
            members = self._current_members(membership)
            if members == membership.members and self._are_connected(members):
                continue
            membership.stalled = True
            for nodeid in members:
                self._detector.start(nodeid)

    def _can_form_ring(self, members: tuple[int, ...]) -> bool:
        """Return True if these nodes can form a ring now, or False if they must wait for a missing peer."""
        if not self.detection_delay:
            return True
        awaited: set[int] = set()
        for membership in {self._membership[nodeid] for nodeid in members}:
            awaited |= set(membership.members) - membership.departed
        if awaited.issubset(members):
            return True
        return any(self._detector.deadline(nodeid) <= self._clock.now for nodeid in members)

    def _repair(self, membership: Membership) -> None:
        """Restart a stalled ring. Call this once all of its members are reachable again."""
        if any(self._detector.has_lost_token(nodeid) for nodeid in membership.members):
            self._form_ring(membership.members)
            return
        membership.stalled = False
        for nodeid in membership.members:
            self._detector.cancel(nodeid)
        self._settle(membership)

    def _form_ring(self, members: tuple[int, ...]) -> None:
        disks = [self.disks[nodeid] for nodeid in members]
        ring_id = RingId(members[0], max(disk.ring_seq for disk in disks) + RING_SEQ_STEP)
        for disk in disks:
            disk.ring_seq = ring_id.seq
        backlog = self._recover(members)
        membership = Membership(ring_id, members, self.latency)
        for nodeid in members:
            self._membership[nodeid] = membership
        self._synchronize(membership, backlog)

    def _recover(self, members: tuple[int, ...]) -> list[Packet]:
        """Deliver the remaining messages of the old rings before the new ring forms.

        Returns:
            What the nodes couldn't send during an interrupted synchronization. totem keeps that in a second
            queue, which precedes the new ring's synchronization. The regular queue follows it.
        """
        backlog = []
        for nodeids in self._group_by_ring(members):
            previous = self._membership.get(nodeids[0])
            if previous is None:
                continue
            if previous.stalled:
                for nodeid in nodeids:
                    self._detector.cancel(nodeid)
                    node = self._nodes[nodeid]
                    if not previous.synchronizing:
                        node.defer_multicasts()
                    elif node.effects.multicasts:
                        backlog.append(self._new_packet(nodeid, node.effects.multicasts))
                        node.effects.multicasts.clear()
            for delivery in previous.recover(nodeids):
                self._dispatch(delivery)
        return backlog

    def _group_by_ring(self, members: tuple[int, ...]) -> Collection[list[int]]:
        """Group nodes by their previous ring."""
        rings: dict[RingId, list[int]] = {}
        for nodeid in members:
            rings.setdefault(self._nodes[nodeid].ring_id, []).append(nodeid)
        return rings.values()

    def _synchronize(self, membership: Membership, backlog: list[Packet]) -> None:
        self._sync_init(membership, backlog)
        for nodeid in membership.members:
            self._nodes[nodeid].sync_process()
        self._settle(membership)

    def _sync_init(self, membership: Membership, backlog: list[Packet]) -> None:
        """Run the steps of a membership change that come before votequorum synchronizes.

        These steps take no virtual time, because the quorum service sends no messages and we exchange cpg's
        process lists directly.
        """
        membership.synchronizing = True
        members = membership.members
        transitional: dict[int, frozenset[int]] = {}
        for nodeids in self._group_by_ring(members):
            transitional.update(dict.fromkeys(nodeids, frozenset(nodeids)))

        nodes = [self._nodes[nodeid] for nodeid in members]
        processes: list[Process] = []
        for node in nodes:
            node.sync_init(members, membership.ring_id)
            node.deliver(backlog)
            processes += node.groups.local_processes()
        for node in nodes:
            node.groups.synchronize(transitional[node.nodeid], members, membership.ring_id, processes)
            node.quorum.synchronize(transitional[node.nodeid], members, membership.ring_id)

    # Delivering multicasts

    def _hold_cpg_multicasts(self) -> None:
        """From now on, cpg multicasts wait for `_pass_token`. This needs a cluster without a `latency`."""
        self._send_queues = SendQueues()

    def _pass_token(self) -> Outputs:
        """Let the token go once around each working ring, and deliver the cpg multicasts that were held."""
        if self._send_queues:
            for membership in self._memberships():
                self._send_held(membership)
        return self._take_outputs()

    def _send_held(self, membership: Membership) -> None:
        if self._send_queues is None or membership.stalled or membership.synchronizing:
            return
        for nodeid, multicasts in self._send_queues.rotate(membership.members):
            self._send(membership, nodeid, multicasts)
        self._settle(membership)

    def _send(self, membership: Membership, nodeid: int, multicasts: list[Multicast]) -> None:
        membership.send(self._new_packet(nodeid, multicasts))

    def _new_packet(self, nodeid: int, multicasts: list[Multicast]) -> Packet:
        self._packet_count += 1
        return Packet(self._clock.now, self._packet_count, nodeid, tuple(multicasts))

    def _settle(self, membership: Membership) -> None:
        """Deliver the multicasts that are due, and complete the membership change unless it is blocked."""
        if membership.stalled:
            self._collect(membership, self._current_members(membership))
            return
        self._deliver(membership)
        if not membership.synchronizing or membership.in_flight:
            return
        nodes = [self._nodes[nodeid] for nodeid in membership.members]
        if not any(node.waits_for_device for node in nodes):
            membership.synchronizing = False
            for node in nodes:
                node.activate_votequorum()
            self._deliver(membership)

    def _deliver(self, membership: Membership) -> None:
        members = membership.members
        first = self.speaks_first.get(members, usually_speaks_first(members))
        self._collect(membership, members[first:] + members[:first])
        while (delivery := membership.take(self._clock.now)) is not None:
            self._dispatch(delivery)
            self._collect(membership, delivery.nodeids)

    def _dispatch(self, delivery: Delivery) -> None:
        for nodeid in delivery.nodeids:
            self._nodes[nodeid].deliver(delivery.packets)

    def _collect(self, membership: Membership, nodeids: Collection[int]) -> None:
        """Collect everything that these nodes have queued for other nodes and for their clients."""
        for nodeid in nodeids:
            node = self._nodes[nodeid]
            effects = node.effects
            if self._send_queues is not None:
                self._send_queues.hold(nodeid, effects.multicasts)
            if effects.multicasts and not membership.stalled:
                self._send(membership, nodeid, effects.multicasts)
                effects.multicasts.clear()
            if effects.outputs:
                for conn, output in effects.outputs:
                    if conn in node.conns:
                        self._outputs.append((conn, output))
                effects.outputs.clear()

    def _finish(self, nodeid: int) -> Outputs:
        """Apply the effects of the input that a node has just handled, and return the client outputs."""
        membership = self._membership[nodeid]
        self._collect(membership, (nodeid,))
        if membership.in_flight or membership.synchronizing:
            self._settle(membership)
        return self._take_outputs()

    def _take_outputs(self) -> Outputs:
        outputs = self._outputs
        self._outputs = []
        return outputs
