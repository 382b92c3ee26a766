"""The cpg multicasts that wait for totem's token.

A node sends everything that it has queued when the token arrives, and the token visits the nodes in the order
of their ids. So the messages of one rotation are ordered by their senders, not by their age. In particular,
the backlog of a node that has rejoined can follow another node's reaction to the rejoin.

Source: `orf_token_mcast` in exec/totemsrp.c of corosync 3.1.7.
"""

from __future__ import annotations

from .messages import Multicast, ServiceKind


class SendQueues:
    """The send queue of each node."""

    def __init__(self) -> None:
        self._queues: dict[int, list[Multicast]] = {}
        self._rotations = 0

    def __bool__(self) -> bool:
        return bool(self._queues)

    def hold(self, nodeid: int, multicasts: list[Multicast]) -> None:
        """Move the cpg multicasts from `multicasts` to the node's queue."""
        others = []
        for multicast in multicasts:
            if multicast.service is ServiceKind.CPG:
                self._queues.setdefault(nodeid, []).append(multicast)
            else:
                others.append(multicast)
        multicasts[:] = others

    def discard(self, nodeid: int) -> None:
        """Drop the queue of a node that has stopped."""
        self._queues.pop(nodeid, None)

    def rotate(self, members: tuple[int, ...]) -> list[tuple[int, list[Multicast]]]:
        """Empty the queues of a ring, and return each sender with its multicasts, in the token's order.

        The token can be anywhere, so each rotation starts at another node.
        """
        if self._queues.keys().isdisjoint(members):
            return []
        first = self._rotations % len(members)
        self._rotations += 1
        order = members[first:] + members[:first]
        return [(nodeid, self._queues.pop(nodeid)) for nodeid in order if nodeid in self._queues]
