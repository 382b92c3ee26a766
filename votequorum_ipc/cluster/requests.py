"""Handlers for client requests to a node's votequorum service.

Every request gets one response. If the request causes a multicast, we respond before that multicast is
delivered, so the client sees the response before any resulting events. The exception is `QdeviceRegister`,
whose response waits for the multicast.

Source: the `message_handler_req_lib_votequorum_*` functions in exec/votequorum.c of corosync 3.1.7.
"""

from __future__ import annotations

from typing import Final

from ..errors import CsErrorCode
from ..types import QDEVICE_MAX_NAME_LEN, InfoFlags, NodeInfo
from . import messages, multicasts
from .config import MAX_UINT32
from .database import ClusterNode
from .effects import Timer
from .messages import Conn, Handlers, NodeFlags, Response
from .state import VotequorumState
from .votes import calculate_quorum, votes_present

_DEVICE_FLAGS: Final = {
    NodeFlags.QDEVICE_REGISTERED: InfoFlags.QDEVICE_REGISTERED,
    NodeFlags.QDEVICE_ALIVE: InfoFlags.QDEVICE_ALIVE,
    NodeFlags.QDEVICE_CAST_VOTE: InfoFlags.QDEVICE_CAST_VOTE,
    NodeFlags.QDEVICE_MASTER_WINS: InfoFlags.QDEVICE_MASTER_WINS,
}
"""Maps each of a node's device flags to the flag that getinfo reports."""


def _getinfo(vq: VotequorumState, _conn: Conn, message: messages.GetInfo) -> CsErrorCode | Response:
    node = vq.db.find(message.nodeid or vq.db.us.nodeid)
    if node is None:
        return CsErrorCode.NOT_EXIST
    return Response(message, value=node_info(vq, node))


def node_info(vq: VotequorumState, node: ClusterNode) -> NodeInfo:
    """Return the result of `getinfo` for a node. Vote totals are truncated to 32 bits, as on the wire."""
    total_votes = vq.db.member_votes
    if node.flags & NodeFlags.QDEVICE_CAST_VOTE:
        total_votes += vq.db.qdevice.votes
    return NodeInfo(
        node_id=node.nodeid,
        node_state=node.state,
        node_votes=node.votes,
        node_expected_votes=node.expected_votes & MAX_UINT32,
        highest_expected=vq.db.highest_expected() & MAX_UINT32,
        total_votes=total_votes & MAX_UINT32,
        quorum=vq.quorum,
        flags=_info_flags(vq, node),
        qdevice_votes=vq.db.qdevice.votes & MAX_UINT32,
        qdevice_name=vq.qdevice_name,
    )


def _info_flags(vq: VotequorumState, node: ClusterNode) -> InfoFlags:
    flags = vq.rules.flags
    if vq.quorate:
        flags |= InfoFlags.QUORATE.value
    if not vq.last_man_standing:
        flags &= ~InfoFlags.LAST_MAN_STANDING.value
    for node_flag, info_flag in _DEVICE_FLAGS.items():
        if node.flags & node_flag:
            flags |= info_flag.value
    return InfoFlags(flags)


def _setexpected(vq: VotequorumState, _conn: Conn, message: messages.SetExpected) -> CsErrorCode:
    expected_votes = message.expected_votes
    total_votes = votes_present(vq)
    quorum = calculate_quorum(
        vq, present=total_votes, allow_decrease=True, expected_votes=expected_votes, downscale=False
    )
    would_lose_quorum = vq.quorate and quorum > total_votes
    if expected_votes < total_votes or would_lose_quorum:
        return CsErrorCode.INVALID_PARAM
    vq.db.set_expected_votes(expected_votes)
    vq.multicast(multicasts.reconfigure_expected_votes, expected_votes)
    return CsErrorCode.OK


def _setvotes(vq: VotequorumState, _conn: Conn, message: messages.SetVotes) -> CsErrorCode:
    node = vq.db.find(message.nodeid)
    if node is None:
        return CsErrorCode.NAME_NOT_FOUND
    previous_votes = node.votes
    vq.db.change(node, votes=message.votes)
    total_votes = votes_present(vq)
    quorum = calculate_quorum(vq, present=total_votes, allow_decrease=True)
    if not total_votes // 2 <= quorum <= total_votes:
        vq.db.change(node, votes=previous_votes)
        return CsErrorCode.INVALID_PARAM
    vq.multicast(multicasts.reconfigure_node_votes, message.nodeid, message.votes)
    return CsErrorCode.OK


def _trackstart(vq: VotequorumState, conn: Conn, message: messages.TrackStart) -> CsErrorCode:
    return vq.effects.track(vq.trackers, conn, message, vq.nodelist_event, vq.quorum_event)


def _trackstop(vq: VotequorumState, conn: Conn, _message: messages.TrackStop) -> CsErrorCode:
    if conn not in vq.trackers:
        return CsErrorCode.NOT_EXIST
    del vq.trackers[conn]
    return CsErrorCode.OK


def _register(vq: VotequorumState, conn: Conn, message: messages.QdeviceRegister) -> CsErrorCode | None:
    if _is_too_long(message.name):
        return CsErrorCode.INVALID_PARAM
    if not vq.rules.device_can_operate:
        return CsErrorCode.ACCESS
    if vq.has_flags(NodeFlags.QDEVICE_REGISTERED):
        if message.name != vq.qdevice_name:
            return CsErrorCode.EXIST
        return CsErrorCode.OK
    if vq.registering is not None:
        return CsErrorCode.TRY_AGAIN
    vq.registering = (conn, message)
    vq.multicast(multicasts.qdevice_registered, message.name)
    return None


def _unregister(vq: VotequorumState, _conn: Conn, message: messages.QdeviceUnregister) -> CsErrorCode:
    error = _check_name(vq, message.name)
    if error is not CsErrorCode.OK:
        return error
    if vq.effects.cancel(Timer.QDEVICE):
        vq.waiting_for_poll = False
    for flag in _DEVICE_FLAGS:
        vq.set_flags(flag, on=False)
    multicasts.send_nodeinfo(vq)
    vq.multicast(multicasts.qdevice_unregistered)
    return CsErrorCode.OK


def _update(vq: VotequorumState, _conn: Conn, message: messages.QdeviceUpdate) -> CsErrorCode:
    error = _check_name(vq, message.oldname)
    if error is not CsErrorCode.OK:
        return error
    if _is_too_long(message.newname):
        return CsErrorCode.INVALID_PARAM
    vq.multicast(multicasts.qdevice_renamed, message.oldname, message.newname)
    return CsErrorCode.OK


def _poll(vq: VotequorumState, _conn: Conn, message: messages.QdevicePoll) -> CsErrorCode:
    if not vq.rules.device_can_operate:
        return CsErrorCode.ACCESS
    if vq.has_flags(NodeFlags.QDEVICE_REGISTERED) and message.ring_id != vq.ring_id:
        return CsErrorCode.MESSAGE_ERROR
    error = _check_name(vq, message.name)
    if error is not CsErrorCode.OK:
        return error
    previous_flags = vq.db.us.flags
    vq.set_flags(NodeFlags.QDEVICE_ALIVE)
    vq.set_flags(NodeFlags.QDEVICE_CAST_VOTE, message.cast_vote)
    if vq.db.us.flags != previous_flags:
        multicasts.send_nodeinfo(vq)
    vq.effects.arm(Timer.QDEVICE, vq.rules.device.timeout)
    vq.waiting_for_poll = False
    return CsErrorCode.OK


def _master_wins(vq: VotequorumState, _conn: Conn, message: messages.QdeviceMasterWins) -> CsErrorCode:
    if not vq.rules.device_can_operate:
        return CsErrorCode.ACCESS
    error = _check_name(vq, message.name)
    if error is not CsErrorCode.OK:
        return error
    previous_flags = vq.db.us.flags
    vq.set_flags(NodeFlags.QDEVICE_MASTER_WINS, message.allow)
    if vq.db.us.flags != previous_flags:
        multicasts.send_nodeinfo(vq)
    vq.publish(qdevice_master_wins=message.allow)
    return CsErrorCode.OK


def _check_name(vq: VotequorumState, name: str) -> CsErrorCode:
    """Return OK if a device with this name is registered on this node, and an error code otherwise."""
    if not vq.has_flags(NodeFlags.QDEVICE_REGISTERED):
        return CsErrorCode.NOT_EXIST
    if name != vq.qdevice_name:
        return CsErrorCode.INVALID_PARAM
    return CsErrorCode.OK


def _is_too_long(name: str) -> bool:
    return len(name.encode("utf-8", "surrogateescape")) >= QDEVICE_MAX_NAME_LEN


HANDLERS: Final[Handlers] = {
    messages.GetInfo: _getinfo,
    messages.SetExpected: _setexpected,
    messages.SetVotes: _setvotes,
    messages.TrackStart: _trackstart,
    messages.TrackStop: _trackstop,
    messages.QdeviceRegister: _register,
    messages.QdeviceUnregister: _unregister,
    messages.QdeviceUpdate: _update,
    messages.QdevicePoll: _poll,
    messages.QdeviceMasterWins: _master_wins,
}
