"""Tests of the responses and events that clients receive, including their order and their ring ids."""

from __future__ import annotations

import pytest

from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    Conn,
    ConnectionClosed,
    DeviceConfig,
    GetInfo,
    GetQuorate,
    GetType,
    ModelGetType,
    NodeConfig,
    QdeviceGetExtraInfo,
    QdeviceSetExtraInfo,
    Request,
    Response,
    ServiceKind,
    SetExpected,
    SetVotes,
    TieBreaker,
    TrackStart,
    TrackStop,
    TypedValue,
    UnknownRequest,
)
from votequorum_ipc.errors import CsErrorCode, Library
from votequorum_ipc.types import (
    ExpectedVotesNotification,
    InfoFlags,
    Node,
    NodeInfo,
    NodelistNotification,
    NodeState,
    QuorumNodelistNotification,
    QuorumNotification,
    QuorumType,
    QuorumV0Notification,
    QuorumV1Notification,
    RingId,
    TrackFlags,
    ValueType,
)

from .support import cluster_of, error, info, live_device, quorate, response_to, sent_to, started, tracker

MEMBER, DEAD = NodeState.MEMBER, NodeState.DEAD


def quorum_client(cluster: Cluster, nodeid: int, model: int) -> Conn:
    """Connect to the quorum service, select an event model, and start tracking changes."""
    conn = cluster.connect(nodeid, ServiceKind.QUORUM)
    cluster.request(conn, ModelGetType(model))
    cluster.request(conn, TrackStart(TrackFlags.CHANGES_ONLY))
    return conn


# -- getinfo, setexpected, setvotes ----------------------------------------------------------------------


def test_getinfo_returns_node_state_and_votes() -> None:
    assert info(cluster_of(3), 2, of=3) == NodeInfo(
        node_id=3,
        node_state=MEMBER,
        node_votes=1,
        node_expected_votes=3,
        highest_expected=3,
        total_votes=3,
        quorum=2,
        flags=InfoFlags.QUORATE,
        qdevice_votes=0,
        qdevice_name="",
    )


def test_getinfo_reports_enabled_options() -> None:
    cluster = cluster_of(
        4, wait_for_all=True, last_man_standing=True, auto_tie_breaker=TieBreaker.LOWEST, allow_downscale=True
    )
    assert info(cluster, 1).flags == (
        InfoFlags.QUORATE
        | InfoFlags.WAIT_FOR_ALL
        | InfoFlags.LAST_MAN_STANDING
        | InfoFlags.AUTO_TIE_BREAKER
        | InfoFlags.ALLOW_DOWNSCALE
    )


def test_getinfo_fails_for_unknown_node() -> None:
    assert error(cluster_of(3), 1, GetInfo(9)) is CsErrorCode.NOT_EXIST


def test_setexpected_reaches_all_nodes() -> None:
    cluster = cluster_of(3)
    assert error(cluster, 1, SetExpected(5)) is CsErrorCode.OK
    assert {info(cluster, nodeid).quorum for nodeid in (1, 2, 3)} == {3}


def test_setexpected_makes_minority_quorate() -> None:
    cluster = cluster_of(5)
    cluster.kill(3, 4, 5)
    assert error(cluster, 1, SetExpected(2)) is CsErrorCode.OK
    assert quorate(cluster) == {1, 2}


def test_setvotes_can_give_one_node_the_majority() -> None:
    """The new quorum is calculated from the votes that are present after the change."""
    cluster = cluster_of(3)
    assert error(cluster, 1, SetVotes(1, 100)) is CsErrorCode.OK
    assert (info(cluster, 2).total_votes, info(cluster, 2).quorum) == (102, 52)


def test_setexpected_below_total_votes_fails() -> None:
    assert error(cluster_of(3), 1, SetExpected(2)) is CsErrorCode.INVALID_PARAM


def test_setexpected_cannot_cause_quorum_loss() -> None:
    assert error(cluster_of(3), 1, SetExpected(6)) is CsErrorCode.INVALID_PARAM


def test_inquorate_node_accepts_setexpected() -> None:
    """An inquorate node can increase the expected votes."""
    cluster = cluster_of(3)
    cluster.kill(2, 3)
    assert error(cluster, 1, SetExpected(9)) is CsErrorCode.OK
    assert (info(cluster, 1).node_expected_votes, info(cluster, 1).quorum) == (9, 5)


def test_setexpected_response_precedes_notification() -> None:
    cluster = cluster_of(3)
    client = tracker(cluster, 1, context=8)
    request = SetExpected(4)
    assert sent_to(client, cluster.request(client, request)) == [
        Response(request),
        ExpectedVotesNotification(8, 4),
    ]


def test_setvotes_reaches_all_nodes() -> None:
    cluster = cluster_of(3)
    assert error(cluster, 1, SetVotes(2, 3)) is CsErrorCode.OK
    assert {info(cluster, nodeid, of=2).node_votes for nodeid in (1, 2, 3)} == {3}
    assert info(cluster, 1).quorum == 3


def test_setvotes_increases_expected_votes() -> None:
    cluster = cluster_of(3)
    client = tracker(cluster, 1, context=8)
    assert ExpectedVotesNotification(8, 5) in sent_to(client, cluster.request(client, SetVotes(2, 3)))


def test_setvotes_fails_for_unknown_node() -> None:
    assert error(cluster_of(3), 1, SetVotes(9, 1)) is CsErrorCode.NAME_NOT_FOUND


def test_setvotes_cannot_cause_quorum_loss() -> None:
    cluster = started(ClusterConfig((NodeConfig(1), NodeConfig(2, votes=3), NodeConfig(3))))
    assert error(cluster, 1, SetVotes(2, 0)) is CsErrorCode.INVALID_PARAM
    assert info(cluster, 1, of=2).node_votes == 3


def test_setvotes_treats_node_0_as_the_device() -> None:
    cluster = cluster_of(3, device=DeviceConfig(votes=1))
    assert error(cluster, 1, SetVotes(0, 2)) is CsErrorCode.OK
    assert info(cluster, 3).qdevice_votes == 2


@pytest.mark.parametrize("request_", [Request(), GetQuorate()])
def test_votequorum_rejects_unknown_request(request_: Request) -> None:
    assert error(cluster_of(1), 1, request_) is CsErrorCode.INVALID_PARAM


# -- tracking votequorum ---------------------------------------------------------------------------------


@pytest.mark.parametrize("flags", [TrackFlags.CURRENT, TrackFlags.CHANGES])
def test_trackstart_events_precede_its_response(flags: TrackFlags) -> None:
    """The current state precedes the response."""
    cluster = cluster_of(1)
    conn = cluster.connect(1, ServiceKind.VOTEQUORUM)
    request = TrackStart(flags, 7)
    assert sent_to(conn, cluster.request(conn, request)) == [
        NodelistNotification(7, RingId(1, 5), (1,)),
        QuorumNotification(7, True, (Node(1, MEMBER),)),
        Response(request),
    ]


def test_trackstart_can_omit_the_initial_event() -> None:
    cluster = cluster_of(1)
    conn = cluster.connect(1, ServiceKind.VOTEQUORUM)
    request = TrackStart(TrackFlags.CHANGES_ONLY, 7)
    assert cluster.request(conn, request) == [(conn, Response(request))]


def test_track_current_flag_does_not_subscribe() -> None:
    cluster = cluster_of(2)
    client = tracker(cluster, 1, flags=TrackFlags.CURRENT)
    assert sent_to(client, cluster.kill(2)) == []


def test_events_carry_context_value_of_first_trackstart() -> None:
    """The state is resent with the new context, but later events carry the first context."""
    cluster = cluster_of(2)
    client = tracker(cluster, 1, context=1)
    outputs = sent_to(client, cluster.request(client, TrackStart(TrackFlags.CHANGES, 2)))
    assert [getattr(output, "context", None) for output in outputs] == [2, 2, None]
    assert outputs[-1] == Response(TrackStart(TrackFlags.CHANGES, 2), CsErrorCode.EXIST)
    assert {getattr(event, "context", None) for event in sent_to(client, cluster.kill(2))} == {1}


def test_trackstop_stops_events() -> None:
    cluster = cluster_of(2)
    client = tracker(cluster, 1)
    assert response_to(cluster.request(client, TrackStop()), client).error is CsErrorCode.OK
    assert sent_to(client, cluster.kill(2)) == []


def test_trackstop_without_trackstart_fails() -> None:
    assert error(cluster_of(1), 1, TrackStop()) is CsErrorCode.NOT_EXIST


def test_nodelist_event_is_sent_before_quorum_event() -> None:
    """The quorum notification is sent even if the quorum state is unchanged."""
    cluster = cluster_of(3)
    client = tracker(cluster, 1, context=7)
    assert sent_to(client, cluster.kill(3)) == [
        NodelistNotification(7, RingId(1, 13), (1, 2)),
        QuorumNotification(7, True, (Node(2, MEMBER), Node(3, DEAD), Node(1, MEMBER))),
    ]


def test_node_list_is_in_corosync_insertion_order() -> None:
    """A node with a higher id than all known nodes is inserted before the last entry."""
    cluster = cluster_of(4)
    assert [node.nodeid for node in cluster.node(1).votequorum.db.states()] == [2, 3, 4, 1]
    assert [node.nodeid for node in cluster.node(4).votequorum.db.states()] == [1, 2, 3, 4]


def test_newest_client_receives_events_first() -> None:
    cluster = cluster_of(2)
    first, second = tracker(cluster, 1), tracker(cluster, 1)
    assert [conn for conn, _ in cluster.kill(2)] == [second, first, second, first]


def test_nodelist_events_come_before_quorum_events() -> None:
    """The order holds across the quorum and votequorum services."""
    cluster = cluster_of(3)
    votes, model1 = tracker(cluster, 1), quorum_client(cluster, 1, model=1)
    assert [(conn, type(event)) for conn, event in cluster.kill(3)] == [
        (model1, QuorumNodelistNotification),
        (votes, NodelistNotification),
        (model1, QuorumV1Notification),
        (votes, QuorumNotification),
    ]


# -- the quorum service ----------------------------------------------------------------------------------


def test_getquorate_is_false_after_majority_dies() -> None:
    cluster = cluster_of(3)
    conn = cluster.connect(3, ServiceKind.QUORUM)
    assert response_to(cluster.request(conn, GetQuorate()), conn).value is True
    cluster.kill(1, 2)
    assert response_to(cluster.request(conn, GetQuorate()), conn).value is False


def test_gettype_reports_that_quorum_is_configured() -> None:
    cluster = cluster_of(1)
    conn = cluster.connect(1, ServiceKind.QUORUM)
    assert response_to(cluster.request(conn, GetType()), conn).value is QuorumType.SET


def test_quorum_v0_client_gets_only_quorum_event() -> None:
    cluster = cluster_of(3)
    conn = quorum_client(cluster, 1, model=0)
    assert sent_to(conn, cluster.kill(3)) == [QuorumV0Notification(True, 13, (1, 2))]


def test_quorum_v1_client_also_gets_nodelist_event() -> None:
    cluster = cluster_of(3)
    conn = quorum_client(cluster, 1, model=1)
    assert sent_to(conn, cluster.kill(2, 3)) == [
        QuorumNodelistNotification(RingId(1, 13), (1,), (), (2, 3)),
        QuorumV1Notification(RingId(1, 13), False, (1,)),
    ]


def test_merged_nodes_are_reported_as_joined() -> None:
    cluster = cluster_of(3)
    cluster.partition({1}, {2, 3})
    one, two = quorum_client(cluster, 1, model=1), quorum_client(cluster, 2, model=1)
    outputs = cluster.heal()
    nodelist = [sent_to(conn, outputs)[0] for conn in (one, two)]
    assert nodelist == [
        QuorumNodelistNotification(RingId(1, 17), (1, 2, 3), (2, 3), ()),
        QuorumNodelistNotification(RingId(1, 17), (1, 2, 3), (1,), ()),
    ]


def test_brief_partition_sends_one_quorum_event() -> None:
    """A second membership change during synchronization supersedes the first."""
    cluster = cluster_of(3, device=DeviceConfig(votes=1))
    live_device(cluster, 1)
    client = tracker(cluster, 1)
    events = sent_to(client, cluster.partition({3}) + cluster.heal() + cluster.advance(30))
    assert [type(event) for event in events] == [
        NodelistNotification,
        NodelistNotification,
        QuorumNotification,
    ]


def test_unknown_quorum_model_is_rejected() -> None:
    cluster = cluster_of(1)
    conn = cluster.connect(1, ServiceKind.QUORUM)
    assert response_to(cluster.request(conn, ModelGetType(2)), conn).error is CsErrorCode.INVALID_PARAM


def test_trackstart_reports_members_and_quorum() -> None:
    """The initial nodelist has no joined or left nodes."""
    cluster = cluster_of(2)
    conn = cluster.connect(1, ServiceKind.QUORUM)
    cluster.request(conn, ModelGetType(1))
    request = TrackStart(TrackFlags.CURRENT)
    assert sent_to(conn, cluster.request(conn, request)) == [
        QuorumNodelistNotification(RingId(1, 9), (1, 2), (), ()),
        QuorumV1Notification(RingId(1, 9), True, (1, 2)),
        Response(request),
    ]


def test_calling_quorum_trackstart_twice_fails() -> None:
    cluster = cluster_of(1)
    conn = quorum_client(cluster, 1, model=0)
    outputs = cluster.request(conn, TrackStart(TrackFlags.CHANGES))
    assert response_to(outputs, conn).error is CsErrorCode.EXIST


def test_quorum_trackstop_always_succeeds() -> None:
    cluster = cluster_of(1)
    conn = cluster.connect(1, ServiceKind.QUORUM)
    assert response_to(cluster.request(conn, TrackStop()), conn).error is CsErrorCode.OK


def test_quorum_service_rejects_getinfo_request() -> None:
    cluster = cluster_of(1)
    conn = cluster.connect(1, ServiceKind.QUORUM)
    assert response_to(cluster.request(conn, GetInfo()), conn).error is CsErrorCode.INVALID_PARAM


# -- connections -----------------------------------------------------------------------------------------


def test_killed_node_closes_its_connections() -> None:
    cluster = cluster_of(2)
    conn = tracker(cluster, 1)
    assert sent_to(conn, cluster.kill(1)) == [ConnectionClosed()]
    with pytest.raises(Library):
        cluster.request(conn, GetInfo())


def test_old_connection_fails_after_node_restarts() -> None:
    cluster = cluster_of(2)
    conn = tracker(cluster, 1)
    cluster.kill(1)
    cluster.up(1)
    with pytest.raises(Library):
        cluster.request(conn, GetInfo())


def test_connect_to_down_node_fails() -> None:
    with pytest.raises(Library):
        Cluster(ClusterConfig.of(1)).connect(1, ServiceKind.QUORUM)


def test_no_events_after_disconnect() -> None:
    cluster = cluster_of(2)
    conn = tracker(cluster, 1)
    cluster.disconnect(conn)
    cluster.disconnect(conn)
    assert cluster.kill(2) == []


# -- rings -----------------------------------------------------------------------------------------------


def test_first_ring_id_has_sequence_number_5() -> None:
    """The first ring id has the node's own id and the sequence number 5."""
    cluster = Cluster(ClusterConfig.of(3))
    cluster.up(2)
    assert cluster.node(2).ring_id == RingId(2, 5)


def test_ring_id_after_split_and_merge() -> None:
    """A ring id has the lowest node id, and continues from the members' highest sequence number."""
    cluster = cluster_of(3)
    cluster.partition({1}, {2, 3})
    assert (cluster.node(1).ring_id, cluster.node(3).ring_id) == (RingId(1, 13), RingId(2, 13))
    cluster.kill(3)
    cluster.heal()
    assert cluster.node(1).ring_id == RingId(1, 21)


def test_ring_id_keeps_increasing_after_restart() -> None:
    cluster = Cluster(ClusterConfig.of(1))
    cluster.up(1)
    cluster.kill(1)
    cluster.up(1)
    assert cluster.node(1).ring_id == RingId(1, 10)


def test_ring_id_is_kept_if_members_stay_the_same() -> None:
    """A split within the other partition does not change this partition's ring id."""
    cluster = cluster_of(4)
    cluster.partition({1, 2}, {3, 4})
    before = cluster.node(1).ring_id
    cluster.partition({1, 2}, {3}, {4})
    assert cluster.node(1).ring_id == before


def test_token_loss_changes_ring_id_but_not_members() -> None:
    cluster = cluster_of(3)
    cluster.reform(2)
    assert (cluster.node(1).ring_id, cluster.node(1).members) == (RingId(1, 13), (1, 2, 3))


def test_isolating_a_node_leaves_two_partitions() -> None:
    """The nodes that the call doesn't list stay together."""
    cluster = cluster_of(4)
    cluster.partition({2})
    assert cluster.partitions() == [(1, 3, 4), (2,)]


def test_partition_applies_to_nodes_started_later() -> None:
    cluster = Cluster(ClusterConfig.of(3))
    cluster.partition({1}, {2, 3})
    cluster.up(1, 2, 3)
    assert cluster.partitions() == [(1,), (2, 3)]


def test_node_cannot_be_in_two_partitions() -> None:
    with pytest.raises(ValueError, match="more than one group"):
        cluster_of(3).partition({1, 2}, {2, 3})


def test_starting_unconfigured_node_raises() -> None:
    with pytest.raises(ValueError, match="no such node: 4, 9"):
        cluster_of(3).up(9, 4)


def test_clock_cannot_go_backwards() -> None:
    with pytest.raises(ValueError, match="must not be negative"):
        cluster_of(1).advance(-1)


def test_simulated_clock_has_no_rounding_errors() -> None:
    """Ten steps of 0.1 seconds add up to exactly one second, without a rounding error."""
    cluster = cluster_of(1)
    for _ in range(10):
        cluster.advance(0.1)
    assert cluster.now == 1


# -- cmap ------------------------------------------------------------------------------------------------


def runtime(cluster: Cluster, nodeid: int) -> dict[str, TypedValue]:
    """Return a node's runtime keys, without their prefix."""
    prefix = "runtime.votequorum."
    return {key.removeprefix(prefix): value for key, value in cluster.node(nodeid).runtime.items()}


def test_runtime_cmap_keys_have_expected_defaults() -> None:
    assert runtime(cluster_of(3), 2) == {
        "this_node_id": TypedValue(ValueType.UINT32, 2),
        "ev_barrier": TypedValue(ValueType.UINT32, 3),
        "two_node": TypedValue(ValueType.UINT8, 0),
        "lowest_node_id": TypedValue(ValueType.UINT32, 1),
        "highest_node_id": TypedValue(ValueType.UINT32, 3),
    }


def test_lowest_node_id_is_unset_before_first_quorum() -> None:
    cluster = Cluster(ClusterConfig.of(3))
    cluster.up(1)
    assert "lowest_node_id" not in runtime(cluster, 1)


def test_wait_for_all_status_is_0_once_all_join() -> None:
    """The cmap key is 1 until all nodes have joined, and 0 afterwards."""
    cluster = Cluster(ClusterConfig.of(2, two_node=True))
    cluster.up(1)
    assert runtime(cluster, 1)["wait_for_all_status"] == TypedValue(ValueType.UINT8, 1)
    cluster.up(2)
    assert runtime(cluster, 1)["wait_for_all_status"] == TypedValue(ValueType.UINT8, 0)


def test_runtime_cmap_keys_reflect_quorum_options() -> None:
    breaker = runtime(cluster_of(2, auto_tie_breaker=(2, 1), expected_votes_tracking=True), 1)
    assert breaker["atb_type"] == TypedValue(ValueType.UINT32, 3)
    assert breaker["ev_tracking_barrier"] == TypedValue(ValueType.UINT32, 2)
    device = runtime(cluster_of(2, device=DeviceConfig(votes=1)), 1)
    assert device["qdevice_can_operate"] == TypedValue(ValueType.UINT8, 1)


@pytest.mark.parametrize("request_", [QdeviceGetExtraInfo(1), QdeviceSetExtraInfo(b"x"), UnknownRequest(99)])
def test_unsupported_requests_are_rejected(request_):
    """The simulator models corosync 3.1.7, which predates the extra info requests."""
    assert error(cluster_of(1), 1, request_) is CsErrorCode.INVALID_PARAM
