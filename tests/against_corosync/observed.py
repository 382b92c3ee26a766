"""Reads the timing-dependent decisions of real daemons from their logs, and replays them in the model.

Two things in a cluster depend only on timing: which intermediate rings form between two memberships, and
which node sends first in each ring. With wait_for_all, both affect which nodes are quorate. Both are visible
in the debug log. `rings_in` extracts the rings that a node completed, along with the order in which the
members' messages arrived. Totem guarantees that all members see the same order. `ReplayCluster` is a model
that uses exactly these rings and this order, so its nodes must report the same state as the real nodes.

In the log of corosync 3.1.7, a ring looks like this, with many other lines in between:

    [QUORUM] Sync members[2]: 1 2                            the members of the next ring
    [VOTEQ ] Sending nodelist callback. ring_id = 1.12       its id, in hexadecimal; then the messages
    [VOTEQ ] got nodeinfo message from cluster node 2        ... in the order of arrival
    [QUORUM] Members[2]: 1 2                                 the ring is complete
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from votequorum_ipc.cluster import Cluster, Outputs
from votequorum_ipc.cluster.membership import Membership

_LINE = re.compile(
    r"\[QUORUM\] Sync members\[\d+\]: (?P<members>[\d ]+)"
    r"|\[VOTEQ \] Sending nodelist callback\. ring_id = [0-9a-f]+\.(?P<seq>[0-9a-f]+)"
    r"|\[VOTEQ \] got nodeinfo message from cluster node (?P<sender>\d+)"
    r"|\[QUORUM\] (?P<complete>Members\[\d+\]: )"
)


class Ring(NamedTuple):
    """A ring that finished synchronizing, so its members made a quorum decision."""

    seq: int
    """The sequence number, which is higher than in any earlier ring with one of these members."""
    members: tuple[int, ...]
    senders: tuple[int, ...]
    """The members, in the order in which their first messages arrived."""


def rings_in(log: str) -> Iterator[Ring]:
    """Yield the completed rings in a node's debug log. Rings that were interrupted are skipped."""
    members: tuple[int, ...] = ()
    seq = 0
    senders: list[int] = []
    for line in _LINE.finditer(log):
        if line["members"]:
            members, seq = tuple(map(int, line["members"].split())), 0
        elif line["seq"]:
            seq, senders = int(line["seq"], 16), []
        elif line["sender"]:
            if int(line["sender"]) not in senders:
                senders.append(int(line["sender"]))
        elif seq:
            yield Ring(seq, members, tuple(senders))
            seq = 0


def in_order(logs: Iterable[str]) -> list[Ring]:
    """Return the distinct rings from all logs, in a possible chronological order."""
    return sorted({ring for log in logs for ring in rings_in(log)})


class ReplayCluster(Cluster):
    """A model whose rings form only when `follow` is called, not when the network allows them."""

    _order: tuple[int, ...] = ()

    def up(self, *nodeids: int) -> Outputs:
        for nodeid in nodeids:
            self._start(nodeid)
        return self._take_outputs()

    def follow(self, ring: Ring) -> None:
        """Form a ring as observed."""
        self._order = ring.senders
        self._form_ring(ring.members)
        self._order = ()
        self._take_outputs()

    def _update_rings(self) -> None:
        pass

    def _collect(self, membership: Membership, nodeids: Collection[int]) -> None:
        super()._collect(membership, sorted(nodeids, key=self._place))

    def _place(self, nodeid: int) -> int:
        return self._order.index(nodeid) if nodeid in self._order else len(self._order)
