"""votequorum's node database, which holds what one node knows about every node in the cluster.

We create an entry for a node when the first message from that node arrives. Entries are never removed, only
marked dead. The quorum device has an entry with id 0, which is never a member. As in votequorum,
notifications list the remote nodes first, sorted by id, followed by the local node.

The members' vote totals are needed every time a message arrives. We update the totals incrementally instead
of recomputing them, so that a cluster of hundreds of nodes can start within seconds.
"""

from __future__ import annotations

import bisect
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from ..types import QDEVICE_NODEID, Node, NodeState
from .messages import NodeFlags

UNSET_STATE: Final = NodeState(0)
"""The initial state of an entry. The quorum device stays in this state, as votequorum never updates it."""

_MEMBER: Final = NodeState.MEMBER  # Avoids the slow enum attribute lookup on the hot path.


@dataclass(slots=True)
class ClusterNode:
    """A database entry (votequorum's `struct cluster_node`). `flags` is a combination of `NodeFlags`."""

    nodeid: int
    state: NodeState = UNSET_STATE
    votes: int = 0
    expected_votes: int = 0
    flags: int = 0


class NodeDatabase:
    """One node's record of all the nodes that it knows about.

    Attributes:
        us: The entry for the local node.
        qdevice: The entry for the quorum device.
        members: The nodes whose votes count, by id.
        member_ids: The ids of `members`, sorted.
        member_votes: The sum of the members' votes, excluding the device.
    """

    def __init__(self, us: ClusterNode, others: Iterable[ClusterNode] = ()) -> None:
        self.us = us
        self.qdevice = ClusterNode(QDEVICE_NODEID)
        self.members: dict[int, ClusterNode] = {}
        self.member_ids: list[int] = []
        self.member_votes = 0
        # For each value of expected_votes, how many members have that value.
        self._expected_counts: dict[int, int] = {}
        self._by_id = {node.nodeid: node for node in (self.qdevice, us, *others)}
        for node in self._by_id.values():
            self._add_to_totals(node)

    def find(self, nodeid: int) -> ClusterNode | None:
        """Return the entry for a node (or for the device, for id 0), or None if it is unknown."""
        return self._by_id.get(nodeid)

    def add(self, node: ClusterNode) -> None:
        """Add an entry for a previously unknown node."""
        self._by_id[node.nodeid] = node
        self._add_to_totals(node)

    def change(
        self,
        node: ClusterNode,
        *,
        state: NodeState | None = None,
        votes: int | None = None,
        expected_votes: int | None = None,
        flags: int | None = None,
    ) -> bool:
        """Update an entry and the totals.

        Don't assign to an entry's fields directly, or the totals will be wrong. The exception is `flags`,
        which doesn't affect the totals.

        Returns:
            True if any field changed.
        """
        flags_changed = False
        if flags is not None and flags != node.flags:
            node.flags = flags
            flags_changed = True
        if state is None:
            state = node.state
        if votes is None:
            votes = node.votes
        if expected_votes is None:
            expected_votes = node.expected_votes
        if state == node.state and votes == node.votes and expected_votes == node.expected_votes:
            return flags_changed

        self._remove_from_totals(node)
        node.state = state
        node.votes = votes
        node.expected_votes = expected_votes
        self._add_to_totals(node)
        return True

    def _add_to_totals(self, node: ClusterNode) -> None:
        if node.state != _MEMBER:
            return
        self.members[node.nodeid] = node
        bisect.insort(self.member_ids, node.nodeid)
        self.member_votes += node.votes
        self._expected_counts[node.expected_votes] = self._expected_counts.get(node.expected_votes, 0) + 1

    def _remove_from_totals(self, node: ClusterNode) -> None:
        if node.state != _MEMBER:
            return
        del self.members[node.nodeid]
        del self.member_ids[bisect.bisect_left(self.member_ids, node.nodeid)]
        self.member_votes -= node.votes
        self._expected_counts[node.expected_votes] -= 1
        if self._expected_counts[node.expected_votes] == 0:
            del self._expected_counts[node.expected_votes]

    def highest_expected(self) -> int:
        """Return the highest expected votes of any member, or 0 if there are no members."""
        if not self._expected_counts:
            return 0
        return max(self._expected_counts)

    def set_expected_votes(self, expected_votes: int) -> None:
        """Set the expected votes of all members. A value of 0 is ignored."""
        if expected_votes == 0:
            return
        for node in list(self.members.values()):
            self.change(node, expected_votes=expected_votes)

    def states(self) -> tuple[Node, ...]:
        """Build the node list for a quorum notification.

        The list contains every node ever seen, followed by the device if one is registered locally.
        """
        nodeids = sorted(self._by_id.keys() - {self.us.nodeid, QDEVICE_NODEID})
        nodeids.append(self.us.nodeid)
        if self.us.flags & NodeFlags.QDEVICE_REGISTERED:
            nodeids.append(QDEVICE_NODEID)
        return tuple(Node(nodeid, self._by_id[nodeid].state) for nodeid in nodeids)
