"""A node's `cpg` service: group membership, and the delivery of group events to local clients.

Joins, leaves and messages are multicast, so all nodes in a partition see them in the same order. Every node
keeps track of all group members, including those on other nodes. When a new ring forms, the nodes exchange
their local process lists to find out which processes have left or joined.

corosync keeps a client's state until the client disconnects. As a result, a client that has left a group
keeps receiving that group's events, and it can't join again on the same connection.

Source: exec/cpg.c of corosync 3.1.7.
"""

from __future__ import annotations

import bisect
import collections
import enum
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from ..errors import CsErrorCode
from ..types import CpgAddress, CpgConfchg, CpgMessage, CpgReason, CpgTotemConfchg, RingId
from .effects import Effects
from .messages import Conn, CpgFragment, CpgJoin, CpgLeave, CpgMcast, Handlers, Output, ServiceKind

_FIRST_FRAGMENT: Final = 1
"""The type of a message's first fragment (LIBCPG_PARTIAL_FIRST)."""


class Process(NamedTuple):
    """A member of a group."""

    nodeid: int
    pid: int
    group: str


class _ClientState(enum.Enum):
    """The state of a client's group membership (`enum cpd_state`)."""

    UNJOINED = 0
    JOIN_STARTED = 1
    JOINED = 2
    LEFT = 3


@dataclass(slots=True)
class _Client:
    state: _ClientState = _ClientState.UNJOINED
    group: str = ""
    pid: int = 0
    awaits_totem_conf: bool = False
    """Whether the client has requested the initial totem configuration and not received it yet."""
    change_count: int = 0
    """The number of group changes delivered to the client."""
    change_count_at_first_fragment: int = 0
    """The value of `change_count` when the client last began sending a fragmented message."""
    in_flight: collections.deque[bytes] = field(default_factory=collections.deque)
    """The client's unfragmented messages that have not come back to it yet."""

    @property
    def is_in_group(self) -> bool:
        return self.state in (_ClientState.JOIN_STARTED, _ClientState.JOINED)


class ProcessGroups:
    """One node's view of all process groups.

    Attributes:
        processes: The group members in the partition, sorted by node id and pid.
    """

    def __init__(self, nodeid: int, effects: Effects) -> None:
        self.processes: list[Process] = []
        self._nodeid = nodeid
        self._effects = effects
        self._clients: dict[Conn, _Client] = {}
        self._totem_conf = CpgTotemConfchg(RingId(0, 0), ())

    def local_processes(self) -> list[Process]:
        """Return the group members that run on this node."""
        return [process for process in self.processes if process.nodeid == self._nodeid]

    # Client requests

    def connect(self, conn: Conn) -> None:
        self._clients[conn] = _Client()

    def disconnect(self, conn: Conn) -> None:
        """Remove a client. If it is in a group, it leaves with reason PROCDOWN."""
        client = self._clients.pop(conn, None)
        if client is not None and client.is_in_group:
            self._multicast(ProcessGroups._proc_leave, client.group, client.pid, CpgReason.PROCDOWN)

    def _join(self, conn: Conn, request: CpgJoin) -> CsErrorCode:
        for other in self._clients.values():
            if other.group == request.group and other.pid == request.pid:
                return CsErrorCode.EXIST
        if Process(self._nodeid, request.pid, request.group) in self.processes:
            return CsErrorCode.TRY_AGAIN
        client = self._clients[conn]
        if client.state is _ClientState.LEFT:
            return CsErrorCode.BUSY
        if client.is_in_group:
            return CsErrorCode.EXIST
        client.state = _ClientState.JOIN_STARTED
        client.group = request.group
        client.pid = request.pid
        client.awaits_totem_conf = request.deliver_initial_totem_conf
        self._multicast(ProcessGroups._proc_join, request.group, request.pid)
        return CsErrorCode.OK

    def _leave(self, conn: Conn, request: CpgLeave) -> CsErrorCode:
        client = self._clients[conn]
        if client.state is _ClientState.JOIN_STARTED:
            return CsErrorCode.BUSY
        if client.state is not _ClientState.JOINED:
            return CsErrorCode.NOT_EXIST
        client.state = _ClientState.LEFT
        self._multicast(ProcessGroups._proc_leave, request.group, request.pid, CpgReason.LEAVE)
        return CsErrorCode.OK

    def _mcast(self, conn: Conn, request: CpgMcast) -> CsErrorCode | None:
        client = self._clients[conn]
        if request.type == _FIRST_FRAGMENT and not request.message:
            self._return_in_flight(conn, client)
        error = self._send_message(client, request)
        if request.type is not None:
            return error
        if error is CsErrorCode.OK:
            client.in_flight.append(request.message)
        return None  # Only fragments get a response.

    def _return_in_flight(self, conn: Conn, client: _Client) -> None:
        """Deliver a client's messages early, to that client only.

        `Cpg.finalize` sends an empty first fragment while it waits for its messages, and discards them when
        they arrive. Unless a test advances the virtual clock, that wait would never end.
        """
        sender = CpgAddress(self._nodeid, client.pid)
        while client.in_flight:
            self._effects.send(conn, CpgMessage(client.group, sender, client.in_flight.popleft()))

    def _send_message(self, client: _Client, request: CpgMcast) -> CsErrorCode:
        if request.type == _FIRST_FRAGMENT:
            client.change_count_at_first_fragment = client.change_count
        if request.type is not None and client.change_count != client.change_count_at_first_fragment:
            return CsErrorCode.INTERRUPT
        if not client.is_in_group:
            return CsErrorCode.NOT_EXIST
        self._multicast(ProcessGroups._proc_mcast, client.group, client.pid, request)
        return CsErrorCode.OK

    # Multicast handlers

    def _multicast(self, handle: Callable[..., None], *args: Any) -> None:
        self._effects.multicast(ServiceKind.CPG, handle, *args)

    def _proc_join(self, sender: int, group: str, pid: int) -> None:
        process = Process(sender, pid, group)
        if self._add(process):
            self._notify_changes([process], CpgReason.JOIN)

    def _proc_leave(self, sender: int, group: str, pid: int, reason: CpgReason) -> None:
        """Remove a process from `group`. We notify the group even if the process wasn't a member."""
        process = Process(sender, pid, group)
        if process in self.processes:
            self.processes.remove(process)
        self._notify_changes([process], reason)

    def _proc_mcast(self, sender: int, group: str, pid: int, mcast: CpgMcast) -> None:
        if sender == self._nodeid and mcast.type is None:
            for client in self._clients.values():
                if client.in_flight and (client.group, client.pid) == (group, pid):
                    client.in_flight.popleft()
        if not any(process.nodeid == sender and process.group == group for process in self.processes):
            return
        address = CpgAddress(sender, pid)
        if mcast.type is None:
            self._notify_group(group, CpgMessage(group, address, mcast.message))
        else:
            self._notify_group(group, CpgFragment(group, address, mcast.message, mcast.msglen, mcast.type))

    def synchronize(
        self,
        transitional: frozenset[int],
        members: tuple[int, ...],
        ring_id: RingId,
        processes: Iterable[Process],
    ) -> None:
        """Update the groups after a new ring has formed.

        Args:
            transitional: The members of the new ring that were also in this node's previous ring.
            members: The members of the new ring.
            ring_id: The id of the new ring.
            processes: The `local_processes` of all members.
        """
        lost_nodes = set(self._totem_conf.members) - transitional
        self._totem_conf = CpgTotemConfchg(ring_id, members)
        lost = [process for process in self.processes if process.nodeid in lost_nodes]
        self.processes = [process for process in self.processes if process.nodeid not in lost_nodes]
        self._notify_changes(lost, CpgReason.NODEDOWN)

        remote = [process for process in processes if process.nodeid != self._nodeid]
        joined = []
        for process in remote:
            if self._add(process):
                joined.append(process)
        self._notify_changes(joined, CpgReason.NODEUP)

        for process in list(self.processes):
            if process.nodeid != self._nodeid and process not in remote:
                self._proc_leave(process.nodeid, process.group, process.pid, CpgReason.PROCDOWN)
        for conn in self._clients:
            self._effects.send(conn, self._totem_conf)

    def _add(self, process: Process) -> bool:
        """Add a process, and return whether it is new."""
        if process in self.processes:
            return False
        bisect.insort(self.processes, process, key=lambda other: (other.nodeid, other.pid))
        return True

    def _notify_changes(self, processes: Iterable[Process], reason: CpgReason) -> None:
        """Notify each affected group that these processes have joined or left."""
        changes: dict[str, dict[CpgAddress, CpgReason]] = {}
        for nodeid, pid, group in processes:
            changes.setdefault(group, {})[CpgAddress(nodeid, pid)] = reason

        for group, changed in changes.items():
            members = tuple(CpgAddress(nodeid, pid) for nodeid, pid, name in self.processes if name == group)
            if reason in (CpgReason.JOIN, CpgReason.NODEUP):
                event = CpgConfchg(group, members, joined=changed, left={})
            else:
                event = CpgConfchg(group, members, joined={}, left=changed)
            for client in self._clients.values():
                if client.group == group and CpgAddress(self._nodeid, client.pid) in event.joined:
                    client.state = _ClientState.JOINED
            self._notify_group(group, event)
            for conn, client in self._clients.items():
                if client.awaits_totem_conf:
                    client.awaits_totem_conf = False
                    self._effects.send(conn, self._totem_conf)

    def _notify_group(self, group: str, event: Output) -> None:
        """Send an event to the group's clients on this node."""
        for conn, client in self._clients.items():
            if client.group == group and client.state in (_ClientState.JOINED, _ClientState.LEFT):
                self._effects.send(conn, event)
                if isinstance(event, CpgConfchg):
                    client.change_count += 1


HANDLERS: Final[Handlers] = {
    CpgJoin: ProcessGroups._join,
    CpgLeave: ProcessGroups._leave,
    CpgMcast: ProcessGroups._mcast,
}
