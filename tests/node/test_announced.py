"""Checks sequences of notifications that a real corosync sends too rarely to provoke in a test."""

from __future__ import annotations

import pytest

from votequorum_ipc import (
    MembershipChanged,
    NodelistNotification,
    QuorumNodelistNotification,
    QuorumType,
    QuorumV1Notification,
    RingId,
)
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


@pytest.mark.parametrize("reported", [[0x21], [0x25, 0x25]], ids=["previous-ring", "same-ring-twice"])
def test_subscribing_while_ring_forms(reported):
    announced = Announced([].append, {}, QuorumType.SET, by_quorum=True)
    members = (1, 2, 3)
    ring = RingId(1, 0x25)
    announced.apply([QuorumNodelistNotification(RingId(1, seq), members, (), ()) for seq in reported])
    announced.apply([nodelist(ring, members)])
    assert announced.undecided
    announced.apply([QuorumV1Notification(quorate=True, ring_id=ring, members=members)])
    assert not announced.undecided
