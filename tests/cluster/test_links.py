"""Links that take time to come up. The expected times were measured on three real nodes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.cluster.support import quorate
from votequorum_ipc.cluster import Cluster, ClusterConfig, TypedValue
from votequorum_ipc.cluster.options import file_keys
from votequorum_ipc.strategies import happenings
from votequorum_ipc.types import ValueType


def started(size=3, **options):
    cluster = Cluster(ClusterConfig.of(size, **options), detection_delay=True)
    cluster.up(*cluster.config.nodeids)
    cluster._delay_links()
    return cluster


def test_restarted_node_is_alone():
    cluster = started()
    cluster.kill(3)
    cluster.up(3)
    cluster.advance(2.2)
    assert cluster.node(3).members == (3,)
    assert cluster.node(1).members == (1, 2, 3)
    cluster.advance(1)
    assert cluster.partitions() == [(1, 2, 3)]


def test_resumed_node_keeps_old_ring():
    cluster = started()
    cluster.pause(1)
    cluster.advance(24.5)
    cluster.resume(1)
    cluster.advance(2)
    assert cluster.partitions() == [(1, 2, 3), (2, 3)]
    assert quorate(cluster) == {1, 2, 3}
    cluster.advance(1)
    assert cluster.partitions() == [(1, 2, 3)]


@pytest.mark.parametrize(
    ("seconds", "rings"),
    [(1, []), (2, [(1, 2, 3)]), (4.5, [(1, 2, 3)]), (5.5, [(3,), (1, 2, 3)]), (12, [(3,), (1, 2, 3)])],
)
def test_rings_after_partition(seconds, rings):
    cluster = started()
    seen = {cluster.node(3).ring_id: None}
    cluster.partition([3])
    for tick in range(200):
        if tick == seconds * 10:
            cluster.heal()
        cluster.advance(0.1)
        seen.setdefault(cluster.node(3).ring_id, cluster.node(3).members)
    assert list(seen.values())[1:] == rings


def test_interrupted_link_starts_over():
    cluster = started()
    cluster.leave(3)
    cluster.up(3)
    cluster.advance(2)
    cluster.partition([3])
    cluster.heal()
    cluster.advance(2)
    assert cluster.partitions() == [(1, 2), (3,)]


def test_partly_connected_node_stays_outside():
    """Node 1 reaches node 2 before it reaches node 3, which must not break up their ring."""
    cluster = started()
    cluster.leave(1)
    ring_id = cluster.node(2).ring_id
    cluster.up(1)
    cluster.advance(1)
    cluster.pause(3)
    cluster.resume(3)
    cluster.advance(2)
    assert cluster.node(2).ring_id == cluster.node(3).ring_id == ring_id
    cluster.advance(1)
    assert cluster.partitions() == [(1, 2, 3)]


@pytest.mark.parametrize(
    ("key", "value", "delay"),
    [
        ("totem.transport", TypedValue(ValueType.STRING, "udpu"), 0),
        ("totem.interface.0.knet_ping_interval", TypedValue(ValueType.UINT32, 200), 0.6),
    ],
)
def test_delay_follows_configuration(key, value, delay):
    cluster = started(file_keys={**file_keys(ClusterConfig.of(3)), key: value})
    cluster.leave(3)
    cluster.up(3)
    cluster.settle()
    assert cluster.now == pytest.approx(delay)
    assert cluster.partitions() == [(1, 2, 3)]


@pytest.mark.extended
@pytest.mark.slow
@given(st.integers(2, 5), st.data())
def test_links_only_delay_memberships(size, data):
    """Whatever happens in between, the cluster settles into the rings that it would have without delays."""
    slow = started(size)
    instant = Cluster(slow.config)
    instant.up(*slow.config.nodeids)
    for event in data.draw(happenings(slow.config, daemon_faults=True)):
        if event.name not in ("set_busy", "deny_access"):
            event.happen(slow)
            event.happen(instant)
    slow.settle()
    for nodeid, node in instant.nodes.items():
        if not instant.is_paused(nodeid):
            assert slow.node(nodeid).members == node.members
