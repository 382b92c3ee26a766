"""The pytest plugin, which provides fixtures for simulated clusters.

Once the package is installed, pytest imports this module in every test run, even for unrelated projects. To
keep that import cheap, the module lives outside the package, and only imports the simulator and trio when a
fixture is requested.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractAsyncContextManager, AbstractContextManager

    from votequorum_ipc.testing import SimulatedCluster, SimulatedClusterProxy


@pytest.fixture(scope="session")
def simulated_cluster() -> Callable[..., AbstractAsyncContextManager[SimulatedCluster]]:
    """For trio tests: `async with simulated_cluster(nodes=3) as cluster:`."""
    from votequorum_ipc import testing

    return testing.simulated_cluster


@pytest.fixture(scope="session")
def simulated_cluster_in_thread() -> Callable[..., AbstractContextManager[SimulatedClusterProxy]]:
    """For any test: `with simulated_cluster_in_thread(nodes=3) as cluster:`."""
    from votequorum_ipc import testing

    return testing.simulated_cluster_in_thread


@pytest.fixture(scope="session")
def simulated_cluster_in_process() -> Callable[..., AbstractContextManager[SimulatedClusterProxy]]:
    """For any test: `with simulated_cluster_in_process(nodes=3) as cluster:`."""
    from votequorum_ipc import testing

    return testing.simulated_cluster_in_process


@pytest.fixture
def simulated_corosync() -> Iterator[SimulatedClusterProxy]:
    """A running three-node cluster. Clients that are not given an address connect to node 1."""
    from votequorum_ipc import testing

    with (
        testing.simulated_cluster_in_thread(nodes=3) as cluster,
        testing.in_place_of_corosync(cluster.address(1)),
    ):
        yield cluster
