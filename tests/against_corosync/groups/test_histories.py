"""The members of a cpg group receive consistent events, on three real nodes and on the simulator."""

from __future__ import annotations

from typing import Literal

import pytest
import trio

from harness.cluster import three_nodes
from harness.config import Config
from tests.against_corosync.simulator import each_transport
from tests.conftest import StartCluster
from votequorum_ipc.cluster import Latency
from votequorum_ipc.testing import simulated_cluster

from .clusters import RealWorld, SimulatedWorld
from .history import run


@pytest.mark.extended
@each_transport
async def test_real_cpg_members_see_same_events(
    start_cluster: StartCluster, transport: Literal["shm", "socket"]
) -> None:
    world = RealWorld(start_cluster(Config(nodes=three_nodes(), transport=transport)))
    with trio.fail_after(120):
        await run(world, seed=5, burst=50, messages=1000, lossy_merges=True)


@pytest.mark.extended
@pytest.mark.parametrize(
    "seed", [*range(5), *(pytest.param(seed, marks=pytest.mark.thorough) for seed in range(5, 12))]
)
async def test_simulated_cpg_members_see_same_events(seed: int) -> None:
    async with simulated_cluster(3, latency=Latency(seed=seed)) as cluster:
        with trio.fail_after(60):
            await run(SimulatedWorld(cluster), seed, burst=5, messages=300)
