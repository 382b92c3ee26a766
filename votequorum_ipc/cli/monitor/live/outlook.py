"""Predicts what would happen to quorum if a node or the quorum device failed."""

from __future__ import annotations

from collections.abc import Mapping

from ...._util.printing import printable
from ....node.explain import name_of
from ....types import CONFIGURED_FLAGS, QDEVICE_NODEID, ClusterStatus


def outlook(status: ClusterStatus | None, node_id: int | None, names: Mapping[int, str]) -> str:
    """Return a sentence such as "If beta fails, the cluster keeps quorum".

    Args:
        status: The current status, or None if it is unknown.
        node_id: The node that would fail, or 0 for the quorum device. If None, the result is empty.
        names: Node names by node id.
    """
    if node_id is None:
        return ""
    subject = "the quorum device"
    if node_id != QDEVICE_NODEID:
        subject = printable(name_of(node_id, names))
    return f"If {subject} fails, {_effect(status, node_id)}"


def _effect(status: ClusterStatus | None, node_id: int) -> str:
    if status is None or status.margin is None:
        return "the outcome is unknown"
    margin = status.margin
    if not margin.quorate:
        return "there is no quorum to lose"
    if node_id == QDEVICE_NODEID:
        if margin.device is None:
            return "nothing changes, because the device is not voting"
        return _verdict(margin.device)
    if not any(member.node_id == node_id for member in status.members):
        return "nothing changes, because that node is already missing"
    survives = node_id not in margin.alone
    if survives and margin.unconditional == 0:
        return "the cluster keeps quorum if the device then votes for the rest"
    if not survives and margin.standby:
        return "the cluster LOSES quorum unless the device switches its vote"
    return _verdict(survives) + _remaining_votes(status, node_id)


def _verdict(survives: bool) -> str:
    return "the cluster keeps quorum" if survives else "the cluster LOSES quorum"


def _remaining_votes(status: ClusterStatus, node_id: int) -> str:
    """Describe how many votes would remain if `node_id` failed.

    Return "" if quorum depends on more than the nodes' votes.
    """
    info = status.info
    if info is None or info.qdevice_votes or info.flags & CONFIGURED_FLAGS:
        return ""
    for member in status.members:
        if member.node_id == node_id and member.info is not None:
            remaining = info.total_votes - member.info.node_votes
            return f" ({remaining} of {info.node_expected_votes} votes, {info.quorum} needed)"
    return ""
