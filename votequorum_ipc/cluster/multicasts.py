"""Handlers for the multicasts that votequorum exchanges within a partition.

All nodes in a partition receive the same messages in the same order, so their databases agree once every
message has been delivered. A node applies its own messages only when it receives them back.

Source: the `message_handler_req_exec_votequorum_*` functions in exec/votequorum.c of corosync 3.1.7.
"""

from __future__ import annotations

from ..errors import CsErrorCode
from ..types import NodeState
from .database import ClusterNode
from .effects import Timer
from .messages import NodeFlags, Response
from .state import VotequorumState
from .votes import recalculate_quorum


def send_nodeinfo(vq: VotequorumState) -> None:
    """Multicast the local node's votes, expected votes and flags."""
    us = vq.db.us
    state = NodeState.MEMBER
    if us.flags & NodeFlags.LEAVING:
        state = NodeState.LEAVING
    vq.multicast(_nodeinfo, state, us.votes, us.expected_votes, us.flags)


def send_device_votes(vq: VotequorumState) -> None:
    """Multicast the quorum device's votes, as recorded on this node."""
    vq.multicast(_device_votes, vq.db.qdevice.votes)


def _nodeinfo(
    vq: VotequorumState, sender: int, state: NodeState, votes: int, expected_votes: int, flags: int
) -> None:
    db = vq.db
    leaving = bool(flags & NodeFlags.LEAVING)
    sender_is_quorate = bool(flags & NodeFlags.QUORATE)
    adopts_expected_votes = sender_is_quorate and not vq.quorate
    if adopts_expected_votes:
        db.change(db.us, expected_votes=expected_votes)
    if not sender_is_quorate and not vq.rules.expected_votes_tracking:
        # We only trust the sender's expected votes if the sender is quorate.
        expected_votes = db.us.expected_votes

    node = db.find(sender)
    if node is None:
        node = ClusterNode(sender, state, votes, expected_votes, flags)
        db.add(node)
        changed = True
    else:
        changed = db.change(node, state=state, votes=votes, expected_votes=expected_votes, flags=flags)

    _disable_last_man_standing_if_uneven(vq, node)
    if changed or node is db.us or flags & NodeFlags.FIRST:
        recalculate_quorum(vq, allow_decrease=leaving or adopts_expected_votes, by_nodes=leaving)

    # We check `node.flags` because the `flags` argument may be stale. If this is our own message,
    # `recalculate_quorum` may have just updated our flags.
    if vq.rules.wait_for_all and node.flags & NodeFlags.QUORATE and not node.flags & NodeFlags.WFASTATUS:
        vq.set_wait_for_all_status(False)


def _disable_last_man_standing_if_uneven(vq: VotequorumState, node: ClusterNode) -> None:
    # last_man_standing counts nodes, so it requires one vote per node.
    if node.votes > 1:
        vq.last_man_standing = False
        vq.effects.cancel(Timer.LAST_MAN_STANDING)


def _device_votes(vq: VotequorumState, sender: int, votes: int) -> None:
    """Update the device's votes. A lower value is only accepted if the sender is quorate and we are not."""
    device = vq.db.qdevice
    if votes == device.votes:
        return
    origin = vq.db.find(sender)
    if origin is None:
        return
    is_authoritative = bool(origin.flags & NodeFlags.QUORATE) and not vq.quorate
    if is_authoritative or votes > device.votes:
        device.votes = votes
        recalculate_quorum(vq)


def reconfigure_expected_votes(vq: VotequorumState, _sender: int, expected_votes: int) -> None:
    """Apply the new expected votes that an operator has set for the cluster."""
    vq.db.set_expected_votes(expected_votes)
    vq.notify_expected_votes()
    vq.publish(ev_barrier=expected_votes)
    if vq.rules.expected_votes_tracking:
        us = vq.db.us
        vq.db.change(us, expected_votes=max(us.expected_votes, vq.disk.tracked_expected_votes))
    recalculate_quorum(vq, allow_decrease=True)


def reconfigure_node_votes(vq: VotequorumState, _sender: int, nodeid: int, votes: int) -> None:
    """Apply the new number of votes that an operator has set for a node."""
    node = vq.db.find(nodeid)
    if node is not None:
        vq.db.change(node, votes=votes)
        recalculate_quorum(vq, allow_decrease=True)


def cancel_wait_for_all(vq: VotequorumState, _sender: int) -> None:
    """Stop waiting for all nodes, at an operator's request."""
    vq.set_wait_for_all_status(False)
    recalculate_quorum(vq)


def qdevice_unregistered(vq: VotequorumState, _sender: int) -> None:
    """Clear the device name once no member has a registered device."""
    if not any(node.flags & NodeFlags.QDEVICE_REGISTERED for node in vq.db.members.values()):
        vq.qdevice_name = ""


def qdevice_registered(vq: VotequorumState, sender: int, name: str) -> None:
    """Handle the announcement that a quorum device has been registered.

    If we sent the announcement ourselves, this completes our client's registration. Otherwise we record the
    device's name, unless we already have one.
    """
    if sender == vq.db.us.nodeid:
        _complete_registration(vq, name)
    elif not vq.qdevice_name:
        vq.qdevice_name = name


def _complete_registration(vq: VotequorumState, name: str) -> None:
    # Nodes also multicast the device name at every membership change, so there may be no registration to
    # complete.
    if vq.registering is None or vq.has_flags(NodeFlags.QDEVICE_REGISTERED):
        return
    conn, request = vq.registering
    vq.registering = None
    if vq.qdevice_name and vq.qdevice_name != name:
        vq.effects.send(conn, Response(request, CsErrorCode.EXIST))
        return
    vq.qdevice_name = name
    vq.set_flags(NodeFlags.QDEVICE_REGISTERED)
    send_device_votes(vq)
    send_nodeinfo(vq)
    vq.effects.send(conn, Response(request))


def qdevice_renamed(vq: VotequorumState, _sender: int, oldname: str, newname: str) -> None:
    if oldname == vq.qdevice_name:
        vq.qdevice_name = newname
