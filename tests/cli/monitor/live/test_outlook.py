"""Checks the predicted effect of a node failure against a simulated cluster in which that node fails."""

from __future__ import annotations

from dataclasses import replace

import pytest

from votequorum_ipc import blocking
from votequorum_ipc.cli.monitor.live.outlook import outlook
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig, TieBreaker
from votequorum_ipc.testing import SimulatedClusterProxy, simulated_cluster_in_thread
from votequorum_ipc.types import ClusterStatus

pytestmark = pytest.mark.sweep

CONFIGURATIONS = {
    "two nodes": ClusterConfig.of(2),
    "two_node": ClusterConfig.of(2, two_node=True),
    "three nodes": ClusterConfig.of(3),
    "four nodes, and a tie breaker": ClusterConfig.of(4, auto_tie_breaker=TieBreaker.LOWEST),
    "unequal votes": ClusterConfig((NodeConfig(1), NodeConfig(2), NodeConfig(3, votes=3))),
}


def status_of(cluster: SimulatedClusterProxy, node: int = 1) -> ClusterStatus:
    return blocking.cluster_status(cluster.address(node))


@pytest.mark.parametrize("config", CONFIGURATIONS.values(), ids=CONFIGURATIONS)
def test_quorum_after_node_failure_is_predicted(config: ClusterConfig) -> None:
    with simulated_cluster_in_thread(config=config) as cluster:
        status = status_of(cluster)
        for lost in config.nodeids:
            sentence = outlook(status, lost, status.names)
            cluster.kill(lost)
            survivors = [node for node in config.nodeids if node != lost]
            stays = any(status_of(cluster, node).quorate for node in survivors)
            assert ("keeps quorum" if stays else "LOSES quorum") in sentence
            cluster.up(lost)


def test_failure_forecast_is_unknown_without_a_status() -> None:
    with simulated_cluster_in_thread(2) as cluster:
        status = status_of(cluster)
    assert outlook(replace(status, margin=None), 2, status.names) == "If node2 fails, the outcome is unknown"
    assert outlook(None, 2, {}) == "If node 2 fails, the outcome is unknown"


def test_failure_forecast_notes_if_already_inquorate() -> None:
    with simulated_cluster_in_thread(3) as cluster:
        cluster.kill(2, 3)
        status = status_of(cluster)
    sentence = outlook(status, 1, status.names)
    assert sentence == "If node1 fails, there is no quorum to lose"


@pytest.mark.parametrize(
    ("name", "second_vote", "effect"),
    [
        ("Qdevice", True, "keeps quorum"),
        ("Qdevice", False, "LOSES quorum"),
        ("lease", True, "keeps quorum if the device then votes for the rest"),
        ("lease", False, "LOSES quorum unless the device switches its vote"),
    ],
)
def test_forecast_with_device(name: str, second_vote: bool, effect: str) -> None:
    with simulated_cluster_in_thread(2, device=DeviceConfig()) as cluster:
        cluster.qdevice(1, name=name)
        cluster.qdevice(2, second_vote, name=name)
        status = status_of(cluster)
    assert outlook(status, 1, status.names) == f"If node1 fails, the cluster {effect}"
