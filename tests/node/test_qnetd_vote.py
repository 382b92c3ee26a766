"""With corosync-qdevice, the margin of a running cluster agrees with what `check` says about its file."""

from __future__ import annotations

from collections.abc import Collection
from itertools import combinations

import pytest
import trio
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from tests.check.configurations import conf, with_totem
from votequorum_ipc import Margin, cluster_status
from votequorum_ipc.check._configuration.qdevice_keys import device_kind
from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check.failures import FailureAnalysis
from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.testing import simulated_cluster


def layout(
    algorithm: str | None,
    nodes: int = 2,
    *,
    votes: int = 1,
    first_node_votes: int = 1,
    wait_for_all: int = 0,
    host: str = "q",
    tie_breaker: str = "lowest",
    token: int = 3000,
    timeout: int = 10_000,
    sync_timeout: int = 30_000,
) -> ClusterConfig:
    net = [f"host: {host}", f"tie_breaker: {tie_breaker}"]
    if algorithm is not None:
        net.append(f"algorithm: {algorithm}")
    device = ["model: net", f"votes: {votes}", f"timeout: {timeout}", f"sync_timeout: {sync_timeout}"]
    text = conf(nodes, f"wait_for_all: {wait_for_all}", "device {", *device, "net {", *net, "}", "}")
    text = text.replace("nodeid: 1\n", f"nodeid: 1\nquorum_votes: {first_node_votes}\n")
    return parse_corosync_conf(with_totem(text, f"token: {token}")).cluster


@st.composite
def layouts(draw: st.DrawFn) -> tuple[ClusterConfig, frozenset[int]]:
    """Generate a configuration that corosync-qdevice accepts, and the nodes that were never started."""
    algorithm = draw(st.sampled_from([None, "ffsplit", "lms", "2nodelms"]))
    nodes = 2 if algorithm == "2nodelms" else draw(st.integers(2, 6))
    votes = st.integers(1, nodes) if algorithm in ("lms", "2nodelms") else st.just(1)
    config = layout(
        algorithm,
        nodes,
        votes=draw(votes),
        first_node_votes=draw(votes),
        wait_for_all=draw(st.integers(0, 1)),
        host=draw(st.sampled_from(["q", "q", "10.0.0.1", "10.0.0.2"])),
        tie_breaker=draw(st.sampled_from(["lowest", "highest", "2", "9"])),
        token=draw(st.sampled_from([1000, 3000, 10_000])),
        timeout=draw(st.sampled_from([3000, 10_000, 40_000])),
        sync_timeout=draw(st.sampled_from([3000, 5500, 30_000])),
    )
    absent = draw(st.frozensets(st.sampled_from(config.nodeids), max_size=nodes // 2))
    return config, absent


def running_margin(config: ClusterConfig, absent: Collection[int] = (), name: str = "Qdevice") -> Margin:
    """Return the margin of a simulated cluster whose device votes for every running node."""
    running = [nodeid for nodeid in config.nodeids if nodeid not in absent]

    async def read() -> Margin | None:
        async with simulated_cluster(config=config) as cluster:
            cluster.kill(*config.nodeids)
            cluster.up(*running)
            for nodeid in running:
                cluster.qdevice(nodeid, name=name)
            return (await cluster_status(cluster.address(running[0]))).margin

    margin = trio.run(read)
    assert margin is not None
    return margin


@pytest.mark.extended
@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(layouts())
@example((layout("ffsplit", 3), frozenset({3})))
@example((layout("2nodelms", tie_breaker="highest"), frozenset()))
@example((layout("lms", 3, votes=2, wait_for_all=1, sync_timeout=3000), frozenset()))
def test_margin_agrees_with_check(case: tuple[ClusterConfig, frozenset[int]]) -> None:
    config, absent = case
    cluster = HealthyCluster(config, device_kind(config), absent)
    analysis = FailureAnalysis(cluster)
    assume(analysis.survives(()))
    margin = running_margin(config, absent)
    assert margin.quorate
    assert margin.nodes == analysis.tolerated()
    assert list(margin.alone) == [nodeid for nodeid in cluster.nodeids if not analysis.survives((nodeid,))]
    assert not analysis.survives(margin.fatal)
    if margin.strict:
        assert not any(map(analysis.survives, combinations(cluster.nodeids, margin.nodes + 1)))


@pytest.mark.parametrize(
    ("config", "absent", "cause"),
    [
        (layout("ffsplit", 3), [3], "node 1 or node 2 (ffsplit never votes for less than half"),
        (layout("ffsplit", host="10.0.0.2"), [], "loss of node 2 (corosync-qnetd runs on node 2"),
        (layout("2nodelms"), [], "loss of node 1 (2nodelms can mistake a crash"),
        (layout("ffsplit", wait_for_all=1, sync_timeout=3000), [], "(sync_timeout can expire before"),
    ],
)
def test_summary_explains_lost_vote(config: ClusterConfig, absent: list[int], cause: str) -> None:
    assert cause in str(running_margin(config, absent))


@pytest.mark.parametrize("algorithm", ["ffsplit", "lms"])
def test_default_timeouts_keep_margin(algorithm: str) -> None:
    margin = running_margin(layout(algorithm))
    assert (margin.nodes, margin.unconditional) == (1, None)
    assert "(" not in str(margin)


def test_qnetd_outlives_a_stopped_corosync() -> None:
    assert running_margin(layout("lms", 3, votes=2, host="10.0.0.3"), absent=[3]).nodes == 1


def test_passing_interruption_keeps_margin() -> None:
    assert running_margin(layout("ffsplit", sync_timeout=3000)).nodes == 1


def test_2nodelms_margin_has_a_condition() -> None:
    """The device would still be voting if it had lost corosync-qnetd."""
    margin = running_margin(layout("2nodelms", timeout=3000))
    assert (margin.nodes, margin.unconditional) == (1, 0)


@pytest.mark.parametrize("at_start", [0, 1])
async def test_reload_cannot_change_wait_for_all(at_start: int) -> None:
    """The key in cmap changes, but votequorum keeps the setting that it started with."""
    async with simulated_cluster(
        config=layout("ffsplit", wait_for_all=at_start, sync_timeout=3000)
    ) as cluster:
        for nodeid in (1, 2):
            cluster.qdevice(nodeid, name="Qdevice")
        cluster.reload(layout("ffsplit", wait_for_all=1 - at_start, sync_timeout=3000))
        margin = (await cluster_status(cluster.address(1))).margin
    assert margin is not None
    assert margin.alone == ((1, 2) if at_start else ())


def test_other_device_has_no_qnetd_rules() -> None:
    assert running_margin(layout("2nodelms"), name="witness").nodes == 1
