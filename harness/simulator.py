"""The simulator as a stand-in for a one-node corosync, so that a test can run against both.

The simulator runs in another process, so that its file descriptors don't count as the test's leaks. Tests
share the process, but each test gets a newly started node.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from votequorum_ipc import blocking
from votequorum_ipc.testing import (
    ClusterConfig,
    NodeConfig,
    SimulatedClusterProxy,
    in_place_of_corosync,
    simulated_cluster_in_process,
)
from votequorum_ipc.types import TransportName

from . import leftovers
from .config import Config
from .waiting import eventually


class SimulatedDaemon:
    """A simulated node, with the part of `Daemon`'s interface that the client tests need."""

    def __init__(self, cluster: SimulatedClusterProxy, transport: TransportName) -> None:
        self._cluster = cluster
        # No client has connected yet. Any directory with the simulator's pid is from a dead process.
        self._stale = set(leftovers.SHARED_MEMORY.glob("qb-*"))
        self.config = Config(transport=transport)
        with blocking.Votequorum.initialize(address=cluster.address(1)) as vq:
            self.pid = vq._handle.connection.server_pid

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Pause the node during the block. Unlike a briefly stopped corosync, it then forms a new ring."""
        self._cluster.pause(1)
        try:
            yield
        finally:
            self._cluster.resume(1)

    def connections(self) -> list[Path]:
        """The /dev/shm directories of the existing connections."""
        return [path for path in leftovers.connections(self.pid) if path not in self._stale]

    @contextlib.contextmanager
    def restarted(self, votes: int) -> Iterator[None]:
        """Restart the node with this many votes, and redirect the default address to it during the block."""
        self._cluster.kill(1)
        eventually(lambda: not self.connections(), otherwise=lambda: f"{self.connections()} are removed")
        self._cluster.reload(ClusterConfig(nodes=(NodeConfig(1, votes),)))
        self._cluster.up(1)
        self._cluster.settle()
        with in_place_of_corosync(self._cluster.address(1)):
            yield


class SimulatorPool:
    """One simulator for each transport, started on first use."""

    def __init__(self) -> None:
        self._stack = contextlib.ExitStack()
        self._daemons: dict[TransportName, SimulatedDaemon] = {}

    def one_node(self, transport: TransportName) -> SimulatedDaemon:
        if transport not in self._daemons:
            cluster = self._stack.enter_context(simulated_cluster_in_process(1, transport=transport))
            self._daemons[transport] = SimulatedDaemon(cluster, transport)
        return self._daemons[transport]

    def close(self) -> None:
        self._stack.close()
