"""Quorum devices: registering, polling, voting, and delaying a membership change."""

from __future__ import annotations

from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    DeviceConfig,
    GetQuorate,
    QdeviceMasterWins,
    QdevicePoll,
    QdeviceRegister,
    QdeviceUnregister,
    QdeviceUpdate,
    Response,
    ServiceKind,
    SetVotes,
    configuration,
)
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.types import InfoFlags, Node, NodelistNotification, NodeState, QuorumNotification, RingId

from .support import (
    DEVICE,
    cluster_of,
    error,
    info,
    live_device,
    master_wins,
    poll,
    quorate,
    register,
    response_to,
    sent_to,
    started,
    tracker,
)

ONE_VOTE = DeviceConfig(votes=1)


def pair() -> Cluster:
    """Two nodes and a device with one vote: three votes in all."""
    return cluster_of(2, device=ONE_VOTE)


def test_expected_votes_include_device() -> None:
    """The device's vote counts toward the expected votes before the device registers."""
    assert (info(pair(), 1).node_expected_votes, info(pair(), 1).total_votes) == (3, 2)


def test_registered_flag_is_per_node() -> None:
    cluster = pair()
    assert error(cluster, 1, QdeviceRegister(DEVICE)) is CsErrorCode.OK
    assert InfoFlags.QDEVICE_REGISTERED in info(cluster, 1).flags
    assert InfoFlags.QDEVICE_REGISTERED not in info(cluster, 2).flags
    assert InfoFlags.QDEVICE_REGISTERED in info(cluster, 2, of=1).flags


def test_vote_change_is_visible_to_peer() -> None:
    cluster = pair()
    device = register(cluster, 1)
    for vote in (True, False):
        poll(cluster, device, vote=vote)
        assert (InfoFlags.QDEVICE_CAST_VOTE in info(cluster, 2, of=1).flags) is vote


def test_device_name_reaches_all_nodes() -> None:
    cluster = pair()
    register(cluster, 1)
    assert info(cluster, 2).qdevice_name == DEVICE


def test_registering_same_name_twice_succeeds() -> None:
    cluster = pair()
    register(cluster, 1)
    assert error(cluster, 1, QdeviceRegister(DEVICE)) is CsErrorCode.OK


def test_second_device_name_is_rejected() -> None:
    cluster = pair()
    register(cluster, 1)
    for nodeid in (1, 2):
        assert error(cluster, nodeid, QdeviceRegister("other")) is CsErrorCode.EXIST


def test_device_name_length_limit() -> None:
    """The name must leave space for its NUL terminator."""
    cluster = pair()
    assert error(cluster, 1, QdeviceRegister("n" * 255)) is CsErrorCode.INVALID_PARAM
    assert error(cluster, 1, QdeviceRegister("n" * 254)) is CsErrorCode.OK


def test_qdevice_vote_counts_only_where_it_is_cast() -> None:
    cluster = pair()
    live_device(cluster, 1)
    flags = info(cluster, 1).flags
    assert InfoFlags.QDEVICE_ALIVE in flags
    assert InfoFlags.QDEVICE_CAST_VOTE in flags
    assert (info(cluster, 1).total_votes, info(cluster, 2).total_votes) == (3, 2)


def test_device_removed_from_config_is_still_counted() -> None:
    """On the node where it votes, the removed device still counts as a third member."""
    cluster = pair()
    live_device(cluster, 1)
    cluster.reload(configuration(2, {"two_node": True}))
    assert [info(cluster, nodeid).quorum for nodeid in (1, 2)] == [2, 1]


def test_device_vote_keeps_node_quorate() -> None:
    cluster = pair()
    conn = live_device(cluster, 1)
    cluster.partition({1}, {2})
    poll(cluster, conn)
    assert quorate(cluster) == {1}


def test_device_stays_alive_when_it_casts_no_vote() -> None:
    cluster = pair()
    conn = live_device(cluster, 1)
    poll(cluster, conn, vote=False)
    flags = info(cluster, 1).flags
    assert InfoFlags.QDEVICE_ALIVE in flags
    assert InfoFlags.QDEVICE_CAST_VOTE not in flags


def test_silent_device_vote_expires() -> None:
    cluster = pair()
    conn = live_device(cluster, 1)
    cluster.kill(2)
    poll(cluster, conn)
    assert quorate(cluster) == {1}
    cluster.advance(9.999)
    assert quorate(cluster) == {1}
    cluster.advance(0.001)
    assert quorate(cluster) == set()


def test_poll_resets_device_timeout() -> None:
    cluster = pair()
    conn = live_device(cluster, 1)
    cluster.advance(7)
    poll(cluster, conn)
    assert cluster.next_deadline() == 17


def test_qdevice_timeout_is_configurable() -> None:
    cluster = cluster_of(2, device=DeviceConfig(votes=1, timeout=1500))
    live_device(cluster, 1)
    assert cluster.next_deadline() == 1.5


def test_poll_with_stale_ring_id_fails() -> None:
    cluster = pair()
    old = cluster.node(1).ring_id
    register(cluster, 1)
    cluster.reform(1)
    assert error(cluster, 1, QdevicePoll(DEVICE, True, old)) is CsErrorCode.MESSAGE_ERROR


def test_calls_without_device_fail() -> None:
    cluster = pair()
    for request in (
        QdevicePoll(DEVICE, True, RingId(9, 9)),
        QdeviceUnregister(DEVICE),
        QdeviceUpdate(DEVICE, "new"),
        QdeviceMasterWins(DEVICE, True),
    ):
        assert error(cluster, 1, request) is CsErrorCode.NOT_EXIST


def test_wrong_device_name_is_rejected() -> None:
    cluster = pair()
    register(cluster, 1)
    for request in (
        QdevicePoll("other", True, cluster.node(1).ring_id),
        QdeviceUnregister("other"),
        QdeviceUpdate("other", "new"),
        QdeviceMasterWins("other", True),
    ):
        assert error(cluster, 1, request) is CsErrorCode.INVALID_PARAM


def test_unregister_clears_vote_and_name() -> None:
    cluster = pair()
    conn = live_device(cluster, 1)
    assert response_to(cluster.request(conn, QdeviceUnregister(DEVICE)), conn).error is CsErrorCode.OK
    assert (info(cluster, 1).flags & ~InfoFlags.QUORATE, info(cluster, 2).qdevice_name) == (InfoFlags(0), "")
    assert cluster.next_deadline() is None


def test_name_is_kept_until_all_nodes_unregister() -> None:
    """The device name is kept because the other node still has the device registered."""
    cluster = pair()
    register(cluster, 1)
    register(cluster, 2)
    error(cluster, 1, QdeviceUnregister(DEVICE))
    assert info(cluster, 1).qdevice_name == DEVICE


def test_new_device_name_reaches_all_nodes() -> None:
    cluster = pair()
    register(cluster, 1)
    assert error(cluster, 1, QdeviceUpdate(DEVICE, "new")) is CsErrorCode.OK
    assert {info(cluster, nodeid).qdevice_name for nodeid in (1, 2)} == {"new"}


def test_qdevice_stays_alive_after_client_disconnects() -> None:
    cluster = pair()
    conn = live_device(cluster, 1)
    cluster.disconnect(conn)
    assert InfoFlags.QDEVICE_ALIVE in info(cluster, 1).flags


def test_joining_node_learns_device_name() -> None:
    cluster = Cluster(ClusterConfig.of(2, device=ONE_VOTE))
    cluster.up(1)
    register(cluster, 1)
    cluster.up(2)
    assert info(cluster, 2).qdevice_name == DEVICE


def test_master_wins_flag_makes_minority_quorate() -> None:
    cluster = started(ClusterConfig.of(5, device=ONE_VOTE))
    conn = live_device(cluster, 1)
    cluster.kill(3, 4, 5)
    poll(cluster, conn)
    assert quorate(cluster) == set()
    master_wins(cluster, conn)
    assert quorate(cluster) == {1}


def test_master_wins_flag_can_be_cleared() -> None:
    cluster = started(ClusterConfig.of(5, device=ONE_VOTE))
    conn = live_device(cluster, 1)
    cluster.kill(2, 3, 4, 5)
    poll(cluster, conn)
    master_wins(cluster, conn)
    assert quorate(cluster) == {1}
    master_wins(cluster, conn, allow=False)
    assert quorate(cluster) == set()


def test_master_wins_has_no_effect_if_device_votes_no() -> None:
    cluster = started(ClusterConfig.of(5, device=ONE_VOTE))
    conn = live_device(cluster, 1)
    cluster.kill(2, 3, 4, 5)
    poll(cluster, conn, vote=False)
    master_wins(cluster, conn)
    assert quorate(cluster) == set()


def test_quorum_event_is_delayed_until_qdevice_poll() -> None:
    """After a membership change, synchronization does not end until the device polls."""
    cluster = pair()
    conn = live_device(cluster, 1)
    client = tracker(cluster, 1, context=5)
    held = sent_to(client, cluster.kill(2))
    assert held == [NodelistNotification(5, RingId(1, 13), (1,))]
    assert cluster.is_synchronising(1)
    done = sent_to(client, poll(cluster, conn))
    device = Node(0, NodeState(0))
    nodes = (Node(2, NodeState.DEAD), Node(1, NodeState.MEMBER), device)
    assert done == [QuorumNotification(5, True, nodes)]
    assert not cluster.is_synchronising(1)


def test_slow_device_delays_events_on_other_nodes() -> None:
    """Node 2 stays in synchronization while corosync waits for the device on node 1 to poll."""
    cluster = cluster_of(3, device=ONE_VOTE)
    live_device(cluster, 1)
    client = tracker(cluster, 2)
    cluster.kill(3)
    assert cluster.is_synchronising(2)
    done = sent_to(client, cluster.advance(30))
    assert [type(event) for event in done] == [QuorumNotification]


def test_sync_times_out_if_qdevice_stops_polling() -> None:
    cluster = pair()
    live_device(cluster, 1)
    cluster.kill(2)
    cluster.advance(29.999)
    assert cluster.is_synchronising(1)
    cluster.advance(0.001)
    assert not cluster.is_synchronising(1)
    assert quorate(cluster) == set()
    assert InfoFlags.QDEVICE_ALIVE not in info(cluster, 1).flags


def test_sync_does_not_wait_for_device_that_never_polled() -> None:
    """The device is registered, but has never polled."""
    cluster = pair()
    register(cluster, 1)
    cluster.kill(2)
    assert not cluster.is_synchronising(1)


def test_node_stops_waiting_for_removed_device() -> None:
    """Unregistering the device ends the synchronization that follows a membership change."""
    cluster = pair()
    conn = live_device(cluster, 1)
    cluster.kill(2)
    assert cluster.is_synchronising(1)
    cluster.request(conn, QdeviceUnregister(DEVICE))
    assert not cluster.is_synchronising(1)


def test_sync_does_not_wait_for_qdevice_of_dead_node() -> None:
    cluster = cluster_of(3, device=ONE_VOTE)
    live_device(cluster, 1)
    cluster.kill(3)
    assert cluster.is_synchronising(2)
    cluster.kill(1)
    assert not cluster.is_synchronising(2)


def test_getquorate_blocks_during_membership_sync() -> None:
    """After a membership change, the response is delayed until synchronization ends."""
    cluster = pair()
    conn = live_device(cluster, 1)
    client = cluster.connect(1, ServiceKind.QUORUM)
    cluster.kill(2)
    assert cluster.request(client, GetQuorate()) == []
    assert sent_to(client, poll(cluster, conn)) == [Response(GetQuorate(), value=True)]


def test_pending_response_is_dropped_on_disconnect() -> None:
    cluster = pair()
    conn = live_device(cluster, 1)
    client = cluster.connect(1, ServiceKind.QUORUM)
    cluster.kill(2)
    cluster.request(client, GetQuorate())
    cluster.disconnect(client)
    assert sent_to(client, poll(cluster, conn)) == []


def split_and_set(votes: int, to: int, speaks_first: int | None = None) -> Cluster:
    """Isolate node 1 of five, change the device's votes on the other nodes, and heal the partition."""
    cluster = cluster_of(5, device=DeviceConfig(votes=votes))
    if speaks_first is not None:
        cluster.speaks_first[1, 2, 3, 4, 5] = speaks_first - 1
    cluster.partition({1}, {2, 3, 4, 5})
    assert quorate(cluster) == {2, 3, 4, 5}
    assert error(cluster, 2, SetVotes(0, to)) is CsErrorCode.OK
    cluster.heal()
    return cluster


def device_votes(cluster: Cluster) -> list[int]:
    return [info(cluster, nodeid).qdevice_votes for nodeid in cluster.nodes]


def test_increase_of_qdevice_votes_spreads_to_all_nodes() -> None:
    """When a partition heals, the rejoining node adopts the higher number of device votes."""
    assert device_votes(split_and_set(1, to=2)) == [2, 2, 2, 2, 2]


def test_decrease_of_qdevice_votes_can_be_lost_on_rejoin() -> None:
    """Node 3 speaks first, so node 1 is quorate when its own message arrives."""
    assert device_votes(split_and_set(2, to=1)) == [2, 2, 2, 2, 2]


def test_rejoining_node_can_adopt_lower_qdevice_votes() -> None:
    """The device's votes decrease only on an inquorate node that hears from a quorate node.

    Node 1 announces the old, higher votes, and quorate nodes always accept an increase.
    """
    assert device_votes(split_and_set(2, to=1, speaks_first=1)) == [1, 2, 2, 2, 2]
