"""Helpers for tests of a simulated cluster that runs in a thread or a process."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager

import pytest

from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.testing import (
    SimulatedClusterProxy,
    simulated_cluster_in_process,
    simulated_cluster_in_thread,
)

Open = Callable[..., AbstractContextManager[SimulatedClusterProxy]]

thread_and_process = pytest.mark.parametrize(
    "open_cluster",
    [
        pytest.param(simulated_cluster_in_thread, id="thread"),
        pytest.param(simulated_cluster_in_process, id="process"),
    ],
)
"""Runs a test with both a thread and a process. Most tests don't need this, because the code is shared."""


def connected(cluster: SimulatedClusterProxy, node: int) -> Votequorum:
    return Votequorum.initialize(address=cluster.address(node), timeout=30)


def quorate(cluster: SimulatedClusterProxy, node: int) -> bool:
    with connected(cluster, node) as votequorum:
        return votequorum.getinfo(timeout=30).quorate
