"""Checks sequences of notifications that a real corosync sends too rarely to provoke in a test."""

from __future__ import annotations

import pytest

from votequorum_ipc import (
    KeyChange,
    MembershipChanged,
    NodelistNotification,
    QuorumNodelistNotification,
    QuorumType,
    QuorumV1Notification,
    RingId,
    TrackType,
)
from votequorum_ipc.node._following.notifications import Announced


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


def test_reload_is_applied_as_a_whole():
    """A watcher can read a reload's first notifications before corosync has sent the others."""
    keys = {"nodelist.node.0.nodeid": 1, "nodelist.node.1.nodeid": 2, "nodelist.node.2.nodeid": 3}
    announced = Announced([].append, keys, QuorumType.FREE, by_quorum=True)
    notifications = [
        ("config.reload_in_progress", TrackType.ADD, None, 1),
        ("nodelist.node.2.nodeid", TrackType.DELETE, 3, None),
        ("nodelist.node.1.nodeid", TrackType.MODIFY, 2, 3),
        ("config.reload_in_progress", TrackType.MODIFY, 1, 0),
    ]
    listed = []
    for key, change, old, new in notifications:
        announced.apply([KeyChange(track=1, key=key, change=change, old=old, new=new)])
        listed.append([node.node_id for node in announced.status(None, []).configured])
    assert listed == [[1, 2, 3], [1, 2, 3], [1, 2, 3], [1, 3]]


def test_first_sign_of_ring_voids_decision():
    announced = Announced([].append, {}, QuorumType.SET, by_quorum=True)
    ring = RingId(1, 4)
    announced.apply(
        [nodelist(ring, (1, 2)), QuorumV1Notification(quorate=True, ring_id=ring, members=(1, 2))]
    )
    assert not announced.undecided
    announced.apply([QuorumNodelistNotification(RingId(1, 8), (1,), joined=(), left=(2,))])
    assert announced.undecided


def test_decision_for_old_ring_does_not_count():
    announced = Announced([].append, {}, QuorumType.SET, by_quorum=True)
    old_decision = QuorumV1Notification(quorate=True, ring_id=RingId(1, 4), members=(1, 2))
    announced.apply([nodelist(RingId(1, 8), (1,)), old_decision])
    assert announced.undecided


def test_events_after_gap_are_dropped():
    announced = Announced([].append, {}, QuorumType.SET, by_quorum=True)
    complete = [QuorumNodelistNotification(RingId(1, 4), (1,), (), ()), nodelist(RingId(1, 4), (1,))]
    assert announced.until_gap([*complete, nodelist(RingId(1, 8), (1,))]) == complete
