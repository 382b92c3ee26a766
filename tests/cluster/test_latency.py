"""Tests of delayed multicasts. Once they have all arrived, the state must match a cluster without latency."""

from __future__ import annotations

import copy
import itertools
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from votequorum_ipc import NodeState
from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    Conn,
    DeviceConfig,
    GetInfo,
    Latency,
    NodeModel,
    QdeviceRegister,
    Response,
    ServiceKind,
    SetVotes,
)
from votequorum_ipc.types import NodeInfo

DEVICE = ClusterConfig.of(3, device=DeviceConfig(votes=1))


def started(config: ClusterConfig, latency: Latency | None) -> Cluster:
    """Start all nodes of a cluster, and wait until they have exchanged their state."""
    cluster = Cluster(config, latency)
    cluster.up(*config.nodeids)
    cluster.settle()
    return cluster


def client(cluster: Cluster, nodeid: int = 1) -> Conn:
    return cluster.connect(nodeid, ServiceKind.VOTEQUORUM)


def info(cluster: Cluster, at: int, about: int = 0) -> NodeInfo:
    """Return what a node reports about another node or about itself."""
    [(_, output)] = cluster.request(client(cluster, at), GetInfo(about))
    assert isinstance(output, Response)
    assert isinstance(output.value, NodeInfo)
    return output.value


def test_setvotes_reaches_peers_after_a_delay() -> None:
    cluster = started(ClusterConfig.of(3), Latency(seed=1))
    cluster.request(client(cluster), SetVotes(2, 2))
    assert (info(cluster, 1, 2).node_votes, info(cluster, 2, 2).node_votes) == (2, 1)
    cluster.settle()
    assert (info(cluster, 1, 2).node_votes, info(cluster, 2, 2).node_votes) == (2, 2)


def test_qdevice_register_completes_if_client_disconnects() -> None:
    """The registration still takes effect, and no response is sent."""
    cluster = started(DEVICE, Latency(seed=1))
    conn = client(cluster)
    cluster.request(conn, QdeviceRegister("one"))
    cluster.disconnect(conn)
    assert cluster.settle() == []
    assert info(cluster, 1).qdevice_name == "one"


def test_concurrent_qdevice_registrations_have_one_winner() -> None:
    """Two nodes register devices with different names concurrently; all nodes agree on one."""

    def winner(seed: int) -> str:
        cluster = started(DEVICE, Latency(seed=seed))
        for nodeid, name in ((1, "one"), (2, "two")):
            cluster.request(client(cluster, nodeid), QdeviceRegister(name))
        cluster.settle()
        names = {info(cluster, nodeid).qdevice_name for nodeid in cluster.nodes}
        assert len(names) == 1
        return names.pop()

    assert {winner(seed) for seed in range(20)} == {"one", "two"}


def test_node_state_is_leaving_during_shutdown() -> None:
    cluster = started(ClusterConfig.of(3, allow_downscale=True), Latency(seed=1))
    cluster.leave(3)
    assert 3 not in cluster.nodes
    states = []
    while not cluster.is_settled:
        states.append(info(cluster, 1, 3).node_state)
        cluster.advance(0.001)
    states.append(info(cluster, 1, 3).node_state)
    assert list(dict.fromkeys(states)) == [NodeState.MEMBER, NodeState.LEAVING, NodeState.DEAD]
    assert cluster.partitions() == [(1, 2)]


def test_node_rejoins_if_restarted_during_shutdown() -> None:
    cluster = started(ClusterConfig.of(3), Latency(seed=1))
    cluster.leave(3)
    cluster.up(3)
    cluster.settle()
    assert cluster.partitions() == [(1, 2, 3)]
    assert info(cluster, 1, 3).node_state == NodeState.MEMBER


def test_node_stays_quorate_until_sync_completes() -> None:
    """Synchronization ends only when the delayed multicasts have been delivered."""
    cluster = started(ClusterConfig.of(3), Latency(seed=1))
    cluster.partition({1}, {2, 3})
    assert cluster.is_synchronising(1)
    assert cluster.node(1).quorate
    cluster.settle()
    assert not cluster.is_synchronising(1)
    assert not cluster.node(1).quorate


def test_survivors_agree_on_votes_after_a_node_crashes() -> None:
    """If only some survivors got a dead node's message, their databases would differ permanently."""
    seen = set()
    for seed in range(30):
        cluster = started(ClusterConfig.of(4), Latency(seed=seed))
        cluster.request(client(cluster, 4), SetVotes(1, 3))
        cluster.advance(0.006)
        cluster.kill(4)
        cluster.settle()
        votes = {info(cluster, nodeid, 1).node_votes for nodeid in (2, 3)}
        assert len(votes) == 1
        seen |= votes
    assert seen == {1, 3}


def test_deep_copy_of_cluster_gives_the_same_results() -> None:
    cluster = started(DEVICE, Latency(seed=5))
    cluster.request(client(cluster, 1), SetVotes(2, 3))
    cluster.partition({1}, {2, 3})
    twin = copy.deepcopy(cluster)
    assert twin.settle() == cluster.settle()
    assert twin.now == cluster.now


@pytest.mark.parametrize(("least", "most"), [(-1, 1), (2, 1)])
def test_invalid_latency_is_rejected(least: float, most: float) -> None:
    with pytest.raises(ValueError, match="least"):
        Latency(least, most)


# --- properties ---

STEPS = st.one_of(
    st.tuples(st.just("up"), st.integers(1, 4)),
    st.tuples(st.just("kill"), st.integers(1, 4)),
    st.tuples(st.just("leave"), st.integers(1, 4)),
    st.tuples(st.just("partition"), st.sets(st.integers(1, 4))),
    st.tuples(st.just("votes"), st.integers(1, 4), st.integers(1, 4), st.integers(0, 3)),
)
LATENCIES = st.builds(
    Latency, least=st.just(0.0), most=st.sampled_from([0.0, 0.001, 0.01]), seed=st.integers(0, 2**64)
)


def take_step(cluster: Cluster, step: tuple[Any, ...]) -> None:
    kind, *arguments = step
    if kind == "votes":
        at, about, votes = arguments
        if at in cluster.nodes:
            cluster.request(client(cluster, at), SetVotes(about, votes))
    else:
        getattr(cluster, kind)(*arguments)


def view(cluster: Cluster) -> dict[int, Any]:
    """Return what each node reports about the whole cluster."""
    return {
        nodeid: (node.quorate, node.ring_id, node.members, info(cluster, nodeid))
        for nodeid, node in cluster.nodes.items()
    }


@given(st.lists(STEPS, max_size=12), st.sampled_from([0.0, 0.001, 0.01]))
def test_latency_does_not_change_final_state(steps: list[tuple[Any, ...]], leg: float) -> None:
    """If all delays are equal, multicasts arrive in the order they were sent, as they do without latency."""
    immediate, cluster = (started(ClusterConfig.of(4), each) for each in (None, Latency(leg, leg)))
    for step in steps:
        for each in (immediate, cluster):
            take_step(each, step)
            each.settle()
        assert view(cluster) == view(immediate), step


@given(st.lists(STEPS, max_size=12), LATENCIES)
def test_multicasts_are_totally_ordered(steps: list[tuple[Any, ...]], latency: Latency) -> None:
    heard: dict[tuple[object, int], list[object]] = {}
    deliver = NodeModel.deliver

    def listen(self: NodeModel, packets: Any) -> None:
        for packet in packets:
            heard.setdefault((self.ring_id, self.nodeid), []).extend(packet.messages)
        deliver(self, packets)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(NodeModel, "deliver", listen)
        cluster = started(ClusterConfig.of(4), latency)
        for step in steps:
            take_step(cluster, step)
            cluster.advance(0.002)
        cluster.settle()
    for ((ring, _), one), ((other_ring, _), other) in itertools.combinations(heard.items(), 2):
        if ring == other_ring:
            assert common(one, other) == common(other, one)


def common(order: list[object], other: list[object]) -> list[int]:
    """Return the `id()` of each multicast that is in both lists. All nodes receive the same objects."""
    there = {id(message) for message in other}
    return [id(message) for message in order if id(message) in there]
