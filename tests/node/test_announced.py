"""Checks sequences of notifications that a real corosync sends too rarely to provoke in a test."""

from __future__ import annotations

from votequorum_ipc import MembershipChanged, NodelistNotification, QuorumType, RingId
from votequorum_ipc.node.announced import Announced


def nodelist(ring_id, members):
    return NodelistNotification(context=0, ring_id=ring_id, members=members)


def test_ring_announced_twice_is_no_change():
    changes = []
    announced = Announced(changes.append, {}, QuorumType.SET, by_quorum=False)
    first, second = RingId(1, 0x312), RingId(2, 0x316)
    announced.apply([nodelist(first, (1, 2, 3))])
    announced.started = True
    announced.apply([nodelist(first, (1, 2, 3)), nodelist(second, (2, 3))])
    assert changes == [MembershipChanged(second, (2, 3), joined=(), left=(1,))]
