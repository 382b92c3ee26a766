"""One corosync process: its services, its clients, and its part in membership changes.

The `Cluster` feeds a `NodeModel` one input at a time and collects the results from `effects`. A membership
change follows the steps of corosync's sync engine. Each step runs on all nodes before the next one starts:

    sync_init            votequorum learns the members and marks lost nodes dead.
    groups.synchronize   The nodes exchange their lists of cpg processes, and update the groups to match.
    quorum.synchronize   The quorum service reports the new node list.
    sync_process         votequorum multicasts its state and sends the node list to its trackers.
    (barrier)            The multicasts are delivered. A live quorum device blocks all nodes here until it
                         polls with the new ring id or its sync timeout expires.
    activate_votequorum  Quorum is recalculated and reported, even if it has not changed.

Source (corosync 3.1.7): exec/sync.c and the sync callbacks in exec/votequorum.c.
"""

from __future__ import annotations

from collections.abc import Iterable

from ..errors import CsErrorCode
from ..types import NodeState, QuorumType, RingId, TieBreaker, TypedValue, ValueType
from . import groups, multicasts, requests, vsf_quorum
from .config import MAX_UINT32, ClusterConfig
from .database import ClusterNode, NodeDatabase
from .effects import Clock, Effects, Timer
from .membership import Packet
from .messages import Conn, Handlers, Multicast, NodeFlags, Request, Response, ServiceKind
from .rules import Rules, effective_rules, reloaded_rules
from .state import Disk, VotequorumState
from .votes import recalculate_quorum

_HANDLERS: dict[ServiceKind, Handlers] = {
    ServiceKind.VOTEQUORUM: requests.HANDLERS,
    ServiceKind.QUORUM: vsf_quorum.HANDLERS,
    ServiceKind.CPG: groups.HANDLERS,
}


class NodeModel:
    """A running node. Only its `Cluster` may modify it.

    Args:
        nodeid: The node's id.
        config: The configuration at startup.
        disk: The node's persistent state.
        clock: The cluster's clock.
        rules: The result of `effective_rules(config)`, if the caller already has it.
    """

    def __init__(
        self, nodeid: int, config: ClusterConfig, disk: Disk, clock: Clock, rules: Rules | None = None
    ) -> None:
        if rules is None:
            rules = effective_rules(config)
        self.nodeid = nodeid
        self.conns: dict[Conn, None] = {}
        self.effects = Effects(clock)
        self._has_provider = bool(config.provider)
        if self._has_provider:
            self.quorum = vsf_quorum.VsfQuorum(self.effects, quorate=False, quorum_type=QuorumType.SET)
        else:
            self.quorum = vsf_quorum.VsfQuorum(self.effects, quorate=True, quorum_type=QuorumType.FREE)
        self.groups = groups.ProcessGroups(nodeid, self.effects)
        self._deferred_requests: list[tuple[Conn, Request]] = []
        self._deferred_multicasts: list[Multicast] = []
        self._served_during_sync: set[Conn] = set()

        us = ClusterNode(nodeid, NodeState.MEMBER, config.node(nodeid).votes, flags=NodeFlags.FIRST)
        us.expected_votes = rules.initial_expected_votes(disk.tracked_expected_votes)
        self.votequorum = VotequorumState(
            rules=rules,
            db=NodeDatabase(us),
            effects=self.effects,
            disk=disk,
            set_quorum=self.quorum.set_quorum,
            last_man_standing=rules.config.last_man_standing,
        )
        self.votequorum.db.qdevice.votes = rules.device_votes or 0
        self._states: dict[ServiceKind, object] = {
            ServiceKind.VOTEQUORUM: self.votequorum,
            ServiceKind.QUORUM: self.quorum,
            ServiceKind.CPG: self.groups,
        }
        if self._has_provider:
            self._start_votequorum()

    @property
    def quorate(self) -> bool:
        """Whether the quorum service reports the node as quorate."""
        return self.quorum.quorate

    @property
    def members(self) -> tuple[int, ...]:
        """The ids of the nodes in the latest ring, sorted."""
        return self.votequorum.members

    @property
    def ring_id(self) -> RingId:
        """The id of the latest ring."""
        return self.votequorum.ring_id

    @property
    def runtime(self) -> dict[str, TypedValue]:
        """The cmap keys under `runtime.votequorum.`."""
        keys = {}
        for name, value in self.votequorum.runtime.items():
            if isinstance(value, bool):
                typed = TypedValue(ValueType.UINT8, int(value))
            else:
                typed = TypedValue(ValueType.UINT32, value & MAX_UINT32)
            keys[f"runtime.votequorum.{name}"] = typed
        return keys

    @property
    def waits_for_device(self) -> bool:
        """Whether this node's quorum device is blocking the membership change."""
        return self.votequorum.waiting_for_poll and self.votequorum.has_flags(NodeFlags.QDEVICE_REGISTERED)

    @property
    def _has_vote_for_ring(self) -> bool:
        """Whether this node's quorum device has voted yes since the latest ring formed."""
        return self.votequorum.has_flags(NodeFlags.QDEVICE_CAST_VOTE) and not self.waits_for_device

    def _cast_device_vote(self, vote: bool) -> None:
        """Vote for the latest ring on behalf of this node's quorum device."""
        vq = self.votequorum
        vq.waiting_for_poll = False
        if vq.has_flags(NodeFlags.QDEVICE_CAST_VOTE) != vote:
            vq.set_flags(NodeFlags.QDEVICE_CAST_VOTE, vote)
            multicasts.send_nodeinfo(vq)

    def _start_votequorum(self) -> None:
        vq = self.votequorum
        vq.runtime["this_node_id"] = self.nodeid
        self._publish_rules()
        if vq.rules.config.auto_tie_breaker is not TieBreaker.NONE:
            vq.runtime["atb_type"] = vq.rules.tie_breaker
        if vq.rules.expected_votes_tracking:
            vq.track_expected_votes(vq.disk.tracked_expected_votes)
        vq.publish(ev_barrier=vq.db.us.expected_votes)
        if vq.rules.wait_for_all:
            vq.set_wait_for_all_status(True)
        recalculate_quorum(vq)
        multicasts.send_nodeinfo(vq)

    def deliver(self, packets: Iterable[Packet]) -> None:
        """Run the handler for each multicast in `packets`."""
        for packet in packets:
            for service, handle, args in packet.messages:
                handle(self._states[service], packet.sender, *args)

    def defer_multicasts(self) -> None:
        """Hold back the unsent multicasts until the next membership change completes, as totem does."""
        self._deferred_multicasts += self.effects.multicasts
        self.effects.multicasts.clear()

    def connect(self, conn: Conn, *, serve_during_sync: bool = False) -> None:
        """Add a client.

        Args:
            conn: The new connection.
            serve_during_sync: Only matters if a membership change is already in progress. If True, we handle
                this client's requests to the quorum service right away instead of deferring them. True
                matches corosync, which only throttles the connections that existed when the change started.
        """
        self.conns[conn] = None
        if conn.service is ServiceKind.CPG:
            self.groups.connect(conn)
        elif serve_during_sync:
            self._served_during_sync.add(conn)

    def request(self, conn: Conn, message: Request) -> None:
        """Handle a client's request, or defer it until the membership change completes."""
        is_exempt = conn.service is ServiceKind.VOTEQUORUM or conn in self._served_during_sync
        if self.votequorum.sync_in_progress and not is_exempt:
            self.defer(conn, message)
            return
        handle = _HANDLERS[conn.service].get(type(message))
        if handle is None:
            self.effects.send(conn, Response(message, CsErrorCode.INVALID_PARAM))
            return
        result = handle(self._states[conn.service], conn, message)
        if isinstance(result, CsErrorCode):
            result = Response(message, result)
        if result is not None:
            self.effects.send(conn, result)

    def defer(self, conn: Conn, message: Request) -> None:
        """Queue a request until `handle_deferred_requests` is called."""
        self._deferred_requests.append((conn, message))

    def handle_deferred_requests(self) -> None:
        """Retry the queued requests in order of arrival."""
        deferred = self._deferred_requests
        self._deferred_requests = []
        for conn, message in deferred:
            self.request(conn, message)

    def disconnect(self, conn: Conn) -> None:
        """Remove a client. If the client registered a device, the device stays registered."""
        del self.conns[conn]
        self._deferred_requests = [entry for entry in self._deferred_requests if entry[0] != conn]
        self._served_during_sync.discard(conn)
        self.quorum.disconnect(conn)
        self.groups.disconnect(conn)
        self.votequorum.trackers.pop(conn, None)

    def announce_leaving(self) -> None:
        """Announce a clean shutdown to the other nodes. votequorum only does this with allow_downscale."""
        if self._has_provider and self.votequorum.rules.config.allow_downscale:
            self.votequorum.set_flags(NodeFlags.LEAVING)
            multicasts.send_nodeinfo(self.votequorum)

    def reload(self, config: ClusterConfig) -> None:
        """Apply a reloaded configuration (`votequorum_refresh_config`). See also `reloaded_rules`."""
        if not self._has_provider:
            return
        vq = self.votequorum
        us = vq.db.us
        previous_votes = us.votes
        previous_expected_votes = us.expected_votes

        is_registered = vq.has_flags(NodeFlags.QDEVICE_REGISTERED)
        rules = reloaded_rules(vq.rules, config, device_is_registered=is_registered)
        vq.rules = rules
        expected_votes = rules.initial_expected_votes(vq.disk.tracked_expected_votes)
        vq.db.change(us, votes=config.node(self.nodeid).votes, expected_votes=expected_votes)
        if rules.device_votes is not None:
            vq.db.qdevice.votes = rules.device_votes
        self._publish_rules()
        vq.runtime["atb_type"] = rules.tie_breaker
        vq.publish(ev_barrier=us.expected_votes)
        if rules.config.wait_for_all is None and not rules.wait_for_all and vq.wait_for_all_status:
            vq.set_wait_for_all_status(False)

        multicasts.send_nodeinfo(vq)
        multicasts.send_device_votes(vq)
        if us.votes != previous_votes:
            vq.multicast(multicasts.reconfigure_node_votes, self.nodeid, us.votes)
        if us.expected_votes != previous_expected_votes:
            vq.multicast(multicasts.reconfigure_expected_votes, us.expected_votes)

    def _publish_rules(self) -> None:
        vq = self.votequorum
        if vq.rules.has_device or not vq.rules.device_can_operate:
            vq.runtime["qdevice_can_operate"] = vq.rules.device_can_operate
        vq.runtime["two_node"] = vq.rules.two_node

    def cancel_wait_for_all(self) -> None:
        """Cancel wait_for_all. This is equivalent to setting the cmap key `quorum.cancel_wait_for_all`."""
        if self._has_provider:
            self.votequorum.multicast(multicasts.cancel_wait_for_all)

    def sync_init(self, members: tuple[int, ...], ring_id: RingId) -> None:
        """Begin a membership change."""
        self._served_during_sync.clear()
        vq = self.votequorum
        vq.sync_in_progress = True
        vq.previous_members = vq.members
        vq.members = members
        vq.ring_id = ring_id
        if not self._has_provider:
            return
        vq.waiting_for_poll = False
        if len(members) > 1:
            vq.set_flags(NodeFlags.FIRST, on=False)
        left = set(vq.previous_members).difference(members)
        for nodeid in left:
            node = vq.db.find(nodeid)
            if node is not None:
                vq.db.change(node, state=NodeState.DEAD)
        if vq.last_man_standing:
            self._arm_last_man_standing(len(members), some_left=bool(left))
        if vq.has_flags(NodeFlags.QDEVICE_REGISTERED | NodeFlags.QDEVICE_ALIVE):
            self.effects.arm(Timer.QDEVICE, vq.rules.device.sync_timeout)
            vq.waiting_for_poll = True

    def _arm_last_man_standing(self, member_count: int, *, some_left: bool) -> None:
        vq = self.votequorum
        shrank_with_quorum = some_left and member_count >= vq.quorum
        has_lowest_node = vq.rules.auto_tie_breaker and vq.lowest_node_id in vq.db.members
        may_win_tie = has_lowest_node and member_count <= vq.quorum
        if shrank_with_quorum or may_win_tie:
            self.effects.arm(Timer.LAST_MAN_STANDING, vq.rules.config.last_man_standing_window)

    def sync_process(self) -> None:
        """Multicast this node's state, and send the new node list to the trackers."""
        if not self._has_provider:
            return
        vq = self.votequorum
        multicasts.send_nodeinfo(vq)
        multicasts.send_device_votes(vq)
        if vq.qdevice_name:
            vq.multicast(multicasts.qdevice_registered, vq.qdevice_name)
        self.effects.notify(vq.trackers, vq.nodelist_event)

    def activate_votequorum(self) -> None:
        """Complete a membership change: recalculate and report quorum, then handle deferred messages."""
        vq = self.votequorum
        if self._has_provider:
            recalculate_quorum(vq)
            vq.notify_quorum()
        vq.sync_in_progress = False
        self.effects.multicasts += self._deferred_multicasts
        self._deferred_multicasts.clear()
        self.handle_deferred_requests()

    def fire(self, timer: Timer) -> None:
        """Handle the expiry of a timer."""
        self.effects.cancel(timer)
        vq = self.votequorum
        if timer is Timer.QDEVICE:
            vq.set_flags(NodeFlags.QDEVICE_ALIVE | NodeFlags.QDEVICE_CAST_VOTE, on=False)
            multicasts.send_nodeinfo(vq)
            vq.waiting_for_poll = False
        elif vq.quorate:
            recalculate_quorum(vq, allow_decrease=True, by_nodes=True)
