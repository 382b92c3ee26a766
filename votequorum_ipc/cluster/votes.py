"""Quorum arithmetic: how many votes make a quorum, and whether the local partition has them.

The quorum is `max(expected votes, votes present) // 2 + 1`. With `two_node` it is 1, as long as at most two
voters are present.

A partition is quorate in any of these cases:

- It has enough votes to reach the quorum.
- It has half of the expected votes and wins the tie.
- A master-wins device votes for one of its members.

With `wait_for_all`, no partition is quorate until all nodes have been present at the same time.

You must call `recalculate_quorum` after any event that can change the votes. It only lowers the quorum if you
pass `allow_decrease`. If the quorum dropped whenever nodes left, even a small minority would become quorate.

Sources: votequorum(5), and `recalculate_quorum` in exec/votequorum.c of corosync 3.1.7.
"""

from __future__ import annotations

from typing import Final

from ..types import TieBreaker
from .messages import NodeFlags
from .rules import MAX_QUORUM
from .state import VotequorumState

_MASTER_FLAGS: Final = NodeFlags.QDEVICE_MASTER_WINS | NodeFlags.QDEVICE_CAST_VOTE


def recalculate_quorum(vq: VotequorumState, *, allow_decrease: bool = False, by_nodes: bool = False) -> None:
    """Recompute `vq.quorum` and `vq.quorate`, and notify the trackers of any change.

    Args:
        vq: The node's state.
        allow_decrease: Whether the quorum may be lowered.
        by_nodes: Whether to set the expected votes to the number of members, plus one if there is a device.
    """
    db = vq.db
    total_votes = db.member_votes + db.qdevice.votes
    if total_votes > db.us.expected_votes:
        db.change(db.us, expected_votes=total_votes)
        vq.notify_expected_votes()
    if vq.rules.expected_votes_tracking and db.us.expected_votes > vq.disk.tracked_expected_votes:
        vq.track_expected_votes(db.us.expected_votes)

    expected = 0
    if by_nodes:
        expected = len(db.members)
        if db.qdevice.votes > 0:
            expected += 1
    present = votes_present(vq)
    quorum = calculate_quorum(vq, present=present, allow_decrease=allow_decrease, expected_votes=expected)
    vq.quorum = quorum & MAX_QUORUM  # corosync truncates the quorum to 8 bits.
    if expected:
        db.set_expected_votes(expected)
    _decide(vq, present)


def votes_present(vq: VotequorumState) -> int:
    """Return the total votes of all members, plus the device's votes if it is voting for this node."""
    db = vq.db
    if db.us.flags & NodeFlags.QDEVICE_CAST_VOTE:
        return db.member_votes + db.qdevice.votes
    return db.member_votes


def calculate_quorum(
    vq: VotequorumState,
    *,
    present: int,
    allow_decrease: bool,
    expected_votes: int = 0,
    downscale: bool = True,
) -> int:
    """Return the number of votes required for quorum.

    Args:
        vq: The node's state, which is not modified.
        present: The number of votes present.
        allow_decrease: Whether the result may be lower than the current quorum.
        expected_votes: The expected votes, or 0 to use the highest value among the members.
        downscale: Whether to apply the lower bound that `allow_downscale` puts on the expected votes. Pass
            False if an operator has chosen `expected_votes`.
    """
    if expected_votes == 0:
        expected_votes = vq.db.highest_expected()
    elif vq.rules.config.allow_downscale and downscale and allow_decrease:
        expected_votes = max(vq.ev_barrier, expected_votes)

    if vq.rules.two_node:
        voters = len(vq.db.members)
        if vq.has_flags(NodeFlags.QDEVICE_CAST_VOTE):
            voters += 1
        if voters <= 2:
            return 1

    quorum = max(expected_votes, present) // 2 + 1
    if quorum < vq.quorum and not allow_decrease:
        return vq.quorum
    return quorum


def _decide(vq: VotequorumState, total_votes: int) -> None:
    if vq.rules.wait_for_all and vq.wait_for_all_status:
        if total_votes != vq.db.us.expected_votes:
            return
        vq.set_wait_for_all_status(False)

    if total_votes >= vq.quorum:
        quorate = True
        vq.record_tie_breakers()
    else:
        quorate = _wins_tie(vq, total_votes) or _follows_master(vq)

    changed = quorate != vq.quorate
    vq.quorate = quorate
    vq.set_flags(NodeFlags.QUORATE, quorate)
    if vq.rules.wait_for_all:
        vq.set_wait_for_all_status(not quorate)
    if changed and not vq.sync_in_progress:
        vq.notify_quorum()


def _wins_tie(vq: VotequorumState, total_votes: int) -> bool:
    if total_votes != vq.db.us.expected_votes // 2 or not vq.rules.auto_tie_breaker:
        return False
    departed = len(vq.previous_members) - len(vq.members)
    if departed >= vq.quorum:
        # The departed nodes could be quorate on their own.
        return False
    return has_tie_breaker_node(vq)


def has_tie_breaker_node(vq: VotequorumState) -> bool:
    """Return whether the tie-breaker node is in this partition."""
    if vq.rules.tie_breaker is TieBreaker.LOWEST:
        return vq.lowest_node_id in vq.db.members
    if vq.rules.tie_breaker is TieBreaker.HIGHEST:
        return vq.highest_node_id in vq.db.members
    for nodeid in vq.rules.tie_breaker_nodes:
        if nodeid in vq.members:
            return True
        if nodeid in vq.previous_members:
            # This candidate takes priority over the rest of the list. It was in our previous ring, so it may
            # still be running in the other partition and win the tie there.
            return False
    return False


def _follows_master(vq: VotequorumState) -> bool:
    if not vq.qdevice_master_wins:
        return False
    return any(node.flags & _MASTER_FLAGS == _MASTER_FLAGS for node in vq.db.members.values())
