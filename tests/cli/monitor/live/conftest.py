"""Fixtures for the `monitor --live` tests."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig
from votequorum_ipc.testing import SimulatedClusterProxy, simulated_cluster_in_thread


def named(*names: str) -> tuple[NodeConfig, ...]:
    """Nodes with these names, and two links each."""
    return tuple(
        NodeConfig(number, 1, name, (f"192.0.2.{number}", f"198.51.100.{number}"))
        for number, name in enumerate(names, 1)
    )


@pytest.fixture
def three_nodes() -> Iterator[SimulatedClusterProxy]:
    """A cluster with the nodes alpha, beta and gamma."""
    with simulated_cluster_in_thread(config=ClusterConfig(named("alpha", "beta", "gamma"))) as cluster:
        yield cluster


@pytest.fixture
def with_device() -> Iterator[SimulatedClusterProxy]:
    """Like `three_nodes`, but configured for a quorum device with one vote."""
    config = ClusterConfig(named("alpha", "beta", "gamma"), device=DeviceConfig(votes=1))
    with simulated_cluster_in_thread(config=config) as cluster:
        yield cluster
