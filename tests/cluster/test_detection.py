"""Paused nodes and delayed failure detection in the model."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.cluster.support import info, live_device, quorate, send_request, sent_to, tracker
from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    GetInfo,
    Latency,
    ServiceKind,
    SetVotes,
)
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.strategies import happenings
from votequorum_ipc.types import InfoFlags

TOKEN = 3.65
CONSENSUS = 4.38
"""corosync's timeouts for three nodes, in seconds."""

MOMENT = 0.001


def three(detection_delay=True, latency=None, **options):
    cluster = Cluster(ClusterConfig.of(3, **options), latency, detection_delay=detection_delay)
    cluster.up(1, 2, 3)
    cluster.settle()
    return cluster


def members(cluster):
    return {nodeid: node.members for nodeid, node in cluster.nodes.items()}


@pytest.mark.parametrize(("fault", "argument"), [("partition", {1}), ("kill", 1), ("pause", 1)])
def test_failure_detection_delay(fault, argument):
    """A failure is detected after the token timeout plus the consensus timeout."""
    cluster = three()
    getattr(cluster, fault)(argument)
    cluster.advance(TOKEN + CONSENSUS - MOMENT)
    assert set(members(cluster).values()) == {(1, 2, 3)}
    assert quorate(cluster) == set(cluster.nodes)
    cluster.advance(MOMENT)
    assert members(cluster)[2] == members(cluster)[3] == (2, 3)


def test_settle_method_runs_until_failure_is_detected():
    cluster = three(token=350)
    cluster.partition({1})
    cluster.settle()
    assert (cluster.now, quorate(cluster)) == (2.2, {2, 3})


def test_invalid_token_timeout_is_rejected():
    with pytest.raises(ConfigurationError, match="token must be between 30 and"):
        three(token=1)


def test_clean_shutdown_is_detected_immediately():
    cluster = three()
    cluster.leave(1)
    assert members(cluster) == {2: (2, 3), 3: (2, 3)}


def test_short_partition_goes_unnoticed():
    """The partition is shorter than the token timeout."""
    cluster = three()
    tracker(cluster, 1)
    outputs = cluster.partition({1}) + cluster.advance(TOKEN - MOMENT) + cluster.heal() + cluster.advance(60)
    assert outputs == []


def test_long_partition_forms_new_ring():
    """The partition lasts until the token timeout expires."""
    cluster = three()
    before = cluster.node(1).ring_id
    cluster.partition({1})
    cluster.advance(TOKEN)
    cluster.heal()
    assert (cluster.node(1).ring_id.seq, cluster.node(1).members) == (before.seq + 4, (1, 2, 3))


def test_multicast_is_delayed_until_crash_is_detected():
    """While a dead node is still a member, a multicast does not reach the other nodes."""
    cluster = three()
    cluster.kill(3)
    assert send_request(cluster, 1, SetVotes(1, 2)).error is CsErrorCode.OK
    assert info(cluster, 2, of=1).node_votes == 1
    cluster.settle()
    assert info(cluster, 2, of=1).node_votes == 2


def test_paused_node_is_dropped_and_rejoins():
    cluster = three(detection_delay=False)
    cluster.pause(1)
    cluster.advance(60)
    assert members(cluster) == {1: (1, 2, 3), 2: (2, 3), 3: (2, 3)}
    cluster.resume(1)
    assert cluster.partitions() == [(1, 2, 3)]


def test_paused_node_responds_on_resume():
    cluster = three()
    conn = cluster.connect(1, ServiceKind.VOTEQUORUM)
    cluster.pause(1)
    assert cluster.request(conn, GetInfo()) + cluster.advance(60) == []
    (response,) = sent_to(conn, cluster.resume(1))
    assert response.value.node_id == 1


def test_resumed_node_reports_stale_quorum():
    """An isolated node that resumes reports quorum until the consensus timeout expires."""
    cluster = three()
    cluster.pause(1)
    cluster.partition({1})
    cluster.advance(60)
    cluster.resume(1)
    cluster.advance(CONSENSUS - MOMENT)
    assert quorate(cluster) == {1, 2, 3}
    cluster.advance(MOMENT)
    assert quorate(cluster) == {2, 3}


def test_qdevice_times_out_while_its_node_is_frozen():
    cluster = three(detection_delay=False, device=DeviceConfig(votes=1))
    live_device(cluster, 1)
    cluster.pause(1)
    cluster.advance(60)
    cluster.resume(1)
    assert InfoFlags.QDEVICE_ALIVE not in info(cluster, 1).flags


@pytest.mark.parametrize("stop", ["kill", "leave"])
def test_restarted_node_is_no_longer_paused(stop):
    cluster = three()
    cluster.pause(1)
    getattr(cluster, stop)(1)
    cluster.up(1)
    assert (cluster.is_paused(1), cluster.partitions()) == (False, [(1, 2, 3)])


@given(
    happenings(ClusterConfig.of(3), daemon_faults=True),
    st.booleans(),
    st.sampled_from([None, Latency(seed=1)]),
)
def test_cluster_recovers_from_any_faults(schedule, detection_delay, latency):
    cluster = three(detection_delay, latency)
    for event in schedule:
        if event.name not in ("set_busy", "deny_access"):
            event.happen(cluster)
    cluster.resume(1, 2, 3)
    cluster.heal()
    cluster.up(1, 2, 3)
    cluster.settle()
    assert cluster.partitions() == [(1, 2, 3)]
    assert len({node.ring_id for node in cluster.nodes.values()}) == 1
    assert [info(cluster, nodeid).total_votes for nodeid in (1, 2, 3)] == [3, 3, 3]
    assert quorate(cluster) == {1, 2, 3}
