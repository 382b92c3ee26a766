"""Says in one sentence what would happen if a node or the quorum device failed."""

from __future__ import annotations

from collections.abc import Mapping

from .._util.printing import printable
from ..node.explain import name_of
from ..types import CONFIGURED_FLAGS, QDEVICE_NODEID, ClusterStatus, Margin


def outlook(status: ClusterStatus | None, node_id: int | None, names: Mapping[int, str]) -> str:
    """Return the sentence about the node with this id. 0 is the quorum device; None gives an empty text."""
    if node_id is None:
        return ""
    what = "the quorum device" if node_id == QDEVICE_NODEID else printable(name_of(node_id, names))
    margin = status.margin if status else None
    if status is None or margin is None:
        return f"If {what} failed: unknown"
    if not margin.quorate:
        return f"If {what} failed: there is no quorum to lose"
    if node_id == QDEVICE_NODEID:
        return f"If {what} failed: {_without_device(margin)}"
    if node_id not in {member.node_id for member in status.members}:
        return f"If {what} failed: nothing would change, it is already missing"
    verdict = "quorum would be LOST" if node_id in margin.alone else "quorum would stay"
    return f"If {what} failed: {verdict}{_votes_left(status, node_id)}"


def _without_device(margin: Margin) -> str:
    if margin.device is None:
        return "nothing would change, it does not vote now"
    return "quorum would stay" if margin.device else "quorum would be LOST"


def _votes_left(status: ClusterStatus, node_id: int) -> str:
    """Return the votes that would remain, if votes alone decide about quorum."""
    info = status.info
    lost = next((member.info for member in status.members if member.node_id == node_id), None)
    if info is None or lost is None or info.qdevice_votes or info.flags & CONFIGURED_FLAGS:
        return ""
    return f", {info.total_votes - lost.node_votes} of {info.node_expected_votes} votes, {info.quorum} needed"
