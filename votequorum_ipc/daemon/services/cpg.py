"""The cpg service of a simulated node. Source: exec/cpg.c of corosync 3.1.7."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from typing import Any, ClassVar

from ...cluster.groups import Process
from ...cluster.messages import CpgFragment, CpgJoin, CpgLeave, CpgMcast
from ...errors import CsErrorCode, MessageError
from ...types import PROCESSOR_COUNT_MAX, CpgAddress, CpgConfchg, CpgMessage, CpgReason, CpgTotemConfchg
from ...types.cpg import _PROBE_GROUP_PREFIX
from ...wire import Layout
from ...wire import cpg as wire
from ..connection import ServerConnection
from ..limits import MAX_GROUP_OUTBOX_BYTES, MAX_HANDLES
from ..node.local import LocalNode
from ..service import Route, routes, status
from .base import ModelService, Reply, encoder, forward, reply


def _convert_join(message: Any) -> CpgJoin:
    deliver_initial_totem_conf = bool(message.flags & wire.DELIVER_INITIAL_TOTEM_CONF)
    return CpgJoin(message.group_name, message.pid, deliver_initial_totem_conf)


def _encode_confchg(event: CpgConfchg) -> bytes:
    return wire.CONFCHG_CALLBACK.encode(
        group_name=event.group,
        member_list=[(*address, 0) for address in event.members],
        left_list=[(*address, reason) for address, reason in event.left.items()],
        joined_list=[(*address, reason) for address, reason in event.joined.items()],
    )


def _encode_message(event: CpgMessage, layout: Layout = wire.DELIVER_CALLBACK, **fields: int) -> bytes:
    nodeid, pid = event.sender
    return layout.encode(group_name=event.group, nodeid=nodeid, pid=pid, message=event.message, **fields)


def _encode_fragment(event: CpgFragment) -> bytes:
    return _encode_message(event, wire.PARTIAL_DELIVER_CALLBACK, msglen=event.msglen, type=event.type)


class CpgService(ModelService):
    name = "cpg"
    number = 2
    max_outbox_bytes = MAX_GROUP_OUTBOX_BYTES
    # corosync rejects a join during a membership change, so new clients have to wait in any case.
    serves_new_clients_during_sync = False

    def __init__(self, local: LocalNode) -> None:
        super().__init__(local)
        self._iterators: dict[ServerConnection, dict[int, Iterator[Process]]] = {}
        self._handles = itertools.count(1)

    def connected(self, client: ServerConnection) -> None:
        self._iterators[client] = {}
        super().connected(client)

    def disconnected(self, client: ServerConnection) -> None:
        super().disconnected(client)
        del self._iterators[client]

    def _join(self, client: ServerConnection, request: Any) -> None:
        is_probe = request.group_name.startswith(_PROBE_GROUP_PREFIX)
        has_token = self.local.statistics.has_token
        # A probe must not wait for the latency or for its timeout, because virtual time may stand still.
        if is_probe and not has_token:
            self.submit(client, wire.JOIN, _convert_join(request))
            # Any event ends the wait, but only the join's own event counts as a token.
            ring = CpgTotemConfchg(self.node.ring_id, self.node.members)
            client.notify(self.events[CpgTotemConfchg](ring))
        elif is_probe and self.engine.model.latency is not None:
            member = CpgAddress(self.nodeid, request.pid)
            event = CpgConfchg(request.group_name, (member,), left={}, joined={member: CpgReason.JOIN})
            client.respond(status(wire.JOIN_RESPONSE, CsErrorCode.OK))
            client.notify(_encode_confchg(event))
        else:
            self.submit(client, wire.JOIN, _convert_join(request))

    def _membership(self, client: ServerConnection, request: Any) -> Reply:
        members: list[bytes] = []
        for nodeid, pid, group in self.node.groups.processes:
            if group == request.group_name and len(members) < PROCESSOR_COUNT_MAX:
                members.append(wire.ADDRESS.build({"nodeid": nodeid, "pid": pid, "reason": 0}))
        member_list = b"".join(members).ljust(PROCESSOR_COUNT_MAX * wire.ADDRESS.sizeof(), b"\0")
        return {"member_count": len(members), "member_list": member_list}

    def _local_get(self, client: ServerConnection, request: Any) -> Reply:
        return {"local_nodeid": self.nodeid}

    def _iteration_initialize(self, client: ServerConnection, request: Any) -> Reply:
        iterators = self._iterators[client]
        if len(iterators) >= MAX_HANDLES:
            return CsErrorCode.NO_MEMORY
        handle = next(self._handles)
        iterators[handle] = iter(_iteration_items(self.node.groups.processes, request))
        return {"iteration_handle": handle}

    def _iteration_next(self, client: ServerConnection, request: Any) -> Reply:
        iterator = self._iterators[client].get(request.iteration_handle)
        if iterator is None:
            return CsErrorCode.LIBRARY
        process = next(iterator, None)
        if process is None:
            return CsErrorCode.NO_SECTIONS
        return {"group": process.group, "nodeid": process.nodeid, "pid": process.pid}

    def _iteration_finalize(self, client: ServerConnection, request: Any) -> Reply:
        if self._iterators[client].pop(request.iteration_handle, None) is None:
            return CsErrorCode.LIBRARY
        return CsErrorCode.OK

    routes: ClassVar[dict[int, Route]] = routes(
        (wire.JOIN, _join),
        forward(wire.LEAVE, lambda m: CpgLeave(m.group_name, m.pid)),
        forward(wire.MCAST, lambda m: CpgMcast(m.message)),
        forward(wire.PARTIAL_MCAST, lambda m: CpgMcast(m.message, m.msglen, m.type)),
        reply(wire.MEMBERSHIP, _membership),
        reply(wire.LOCAL_GET, _local_get),
        reply(wire.ITERATION_INITIALIZE, _iteration_initialize),
        reply(wire.ITERATION_NEXT, _iteration_next),
        reply(wire.ITERATION_FINALIZE, _iteration_finalize),
        reply(wire.FINALIZE, lambda *_: CsErrorCode.OK),
    )

    events: ClassVar = {
        CpgConfchg: _encode_confchg,
        CpgMessage: _encode_message,
        CpgFragment: _encode_fragment,
        CpgTotemConfchg: encoder(wire.TOTEM_CONFCHG_CALLBACK, ["ring_id", "member_list"]),
    }


def _iteration_items(processes: Iterable[Process], request: Any) -> list[Process]:
    """Return the processes that a client has asked to iterate over, in the order that corosync uses."""
    # corosync prepends each new group, and inserts each later member right after the group's first member.
    groups: dict[str, list[Process]] = {}
    for process in processes:
        groups.setdefault(process.group, []).insert(1, process)

    if request.iteration_type == wire.ITERATION_NAME_ONLY:
        return [Process(0, 0, group) for group in reversed(groups)]
    if request.iteration_type == wire.ITERATION_ONE_GROUP:
        try:
            name = wire.GROUP_NAME.parse(request.group_name)
        except MessageError:
            return []
        return groups.get(name, [])
    return list(itertools.chain.from_iterable(reversed(groups.values())))
