"""The simulated cluster in a trio program's own loop.

Strategy: this is the embedded daemon (`votequorum_ipc.daemon`) at separate addresses, so that any number of
clusters can run side by side, with clients that close with it. Time is virtual and passes only in `advance`:
a quorum device's timeout takes no real time, and nothing happens that the test has not asked for.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Any, Literal, TypedDict, Unpack

import trio

from .. import addresses
from ..cluster import ClusterConfig, DeviceConfig, Latency, configuration
from ..daemon.admission import AccessRule
from ..daemon.server import Server, open_server
from ..daemon.simulation import Simulation
from ..handle import Handle
from ..ipc.backend import current
from ..ipc.connecting import connecting
from ..quorum import Quorum
from ..types import TieBreaker, TransportName
from ..votequorum import Votequorum

_numbers = itertools.count(1)


class QuorumOptions(TypedDict, total=False):
    """The fields of `ClusterConfig` that are options of corosync.conf, for editors and type checkers."""

    expected_votes: int | None
    two_node: bool
    wait_for_all: bool | None
    last_man_standing: bool
    last_man_standing_window: int
    auto_tie_breaker: TieBreaker | tuple[int, ...]
    allow_downscale: bool
    expected_votes_tracking: bool
    device: DeviceConfig | None
    cluster_name: str
    provider: str
    token: int | None


class ClusterOptions(QuorumOptions, total=False):
    """The options of a simulated cluster: see `simulated_cluster`."""

    config: ClusterConfig | None
    transport: TransportName
    access: AccessRule | None
    latency: Latency | None


class SimulatedCluster(Simulation):
    """A running cluster, made by `simulated_cluster`.

    `up`, `kill`, `leave`, `partition`, `heal`, `reform` and `advance` take effect before they return: every
    client has its events, though it may not have read them. With a latency, events come later: `settle` lets
    that time pass. A program under test connects to `address(node)`.
    """

    def __init__(self, server: Server, config: ClusterConfig, latency: Latency | None = None) -> None:
        """Not public: use `simulated_cluster`."""
        super().__init__(server, config, self.address, latency)
        self._prefix = f"@vqsim-{os.getpid()}-{next(_numbers)}"
        self._handles: list[Handle[Any]] = []

    def address(self, nodeid: int = 1) -> str:
        """Return the address of a node's services. Every client takes it, and every subcommand."""
        if nodeid not in self.config.nodeids:
            raise ValueError(f"no such node: {nodeid}")
        return f"{self._prefix}-{nodeid}-{{service}}"

    @connecting
    async def connect(self, node: int = 1, **callbacks: Any) -> Votequorum:
        """Return a handle on a node's votequorum service. The cluster closes it at its end.

        Callbacks and errors are those of `Votequorum.initialize`: `Library` while the node is down.
        """
        handle = await Votequorum.initialize(address=self.address(node), **callbacks)
        self._handles.append(handle)
        return handle

    @connecting
    async def connect_quorum(self, node: int = 1, *, model: Literal[0, 1] = 1, **callbacks: Any) -> Quorum:
        """Return a handle on a node's quorum service, as `connect` does. The arguments are those of
        `Quorum.initialize`."""
        handle = await Quorum.initialize(address=self.address(node), model=model, **callbacks)
        self._handles.append(handle)
        return handle

    async def aclose(self) -> None:
        """Close the handles that are still open, then the nodes."""
        with trio.CancelScope(shield=True):
            for handle in self._handles:
                await handle.connection.aclose()
        self.close()


@contextlib.asynccontextmanager
async def simulated_cluster(
    nodes: int | Iterable[int] = 3,
    *,
    config: ClusterConfig | None = None,
    transport: TransportName = "shm",
    access: AccessRule | None = None,
    latency: Latency | None = None,
    **options: Unpack[QuorumOptions],
) -> AsyncIterator[SimulatedCluster]:
    """Run a cluster during the block. All nodes are up at first, in one membership.

    `nodes` is the number of nodes, or their ids. `options` are `ClusterConfig`'s fields, the quorum options
    of corosync.conf: `two_node=True`, `expected_votes=5`, `device=DeviceConfig(votes=1)`, and so on.
    Alternatively, `config` has everything. `transport` is corosync's `system.qb_ipc_type`. Only root and this
    process's user may connect, unless `access` allows more. Raises `ConfigurationError` if corosync would not
    start with this, and `RuntimeError` under asyncio or without an event loop.

    Without a `latency`, a change reaches all nodes at once. In corosync, a vote or a device's name takes
    effect some milliseconds after the call that changes it, and so it does with `Latency(seed=1)`. Nothing
    arrives then until virtual time passes: see `advance`, `settle` and `keep_time`.
    """
    if current().name != "trio":
        raise RuntimeError(
            "simulated_cluster runs in a trio program's loop: elsewhere, write "
            "`with simulated_cluster_in_thread(...) as cluster`"
        )
    if config is None:
        config = configuration(nodes, options)
    elif options:
        raise TypeError(f"config cannot be combined with {', '.join(options)}")
    async with open_server(transport=transport, access=access) as server:
        cluster = SimulatedCluster(server, config, latency)
        try:
            cluster.up(*config.nodeids)
            cluster.settle()
            yield cluster
        finally:
            await cluster.aclose()


@contextlib.contextmanager
def in_place_of_corosync(address: str) -> Iterator[None]:
    """Let this process's clients without an address connect to this one during the block.

    For a program that cannot be given an address:
    `with simulated_cluster_in_thread() as cluster, in_place_of_corosync(cluster.address(1)):`
    """
    before, addresses.stand_in = addresses.stand_in, address
    try:
        yield
    finally:
        addresses.stand_in = before
