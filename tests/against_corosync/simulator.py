"""Runs a real corosync daemon and the simulator side by side, so that a test can compare them.

Each daemon runs on its own host. `output_of` runs one of corosync's programs on a host and normalizes the
output. It removes the date and the ring sequence number, which depends on how many memberships have formed.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Literal

import pytest
import trio

from harness.config import Config, Device
from harness.daemon import Daemon
from harness.host import Host
from harness.waiting import DEADLINE
from votequorum_ipc import Cpg, Votequorum
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, Latency, NodeConfig
from votequorum_ipc.cluster.options import quorum_settings
from votequorum_ipc.daemon import AccessRule, Simulation, open_simulation

Argv = Sequence[str]

each_transport = pytest.mark.parametrize(
    "transport", ["shm", pytest.param("socket", marks=pytest.mark.thorough)]
)
"""For comparisons that need a real daemon for each transport, even though the responses are the same."""


@dataclass(frozen=True)
class Output:
    """What a program printed, and its exit code."""

    argv: tuple[str, ...]
    status: int
    out: str
    err: str


async def output_of(host: Host, argv: Argv, uid: int = 0, gid: int = 0) -> Output:
    """Run a program on a host, as root or as another user."""
    done = await trio.run_process(
        host.command(argv, uid=uid, gid=gid), capture_stdout=True, capture_stderr=True, check=False, stdin=b""
    )
    return Output(tuple(argv), done.returncode, comparable(done.stdout), comparable(done.stderr))


def comparable(raw: bytes) -> str:
    """Return a program's output, with the parts that vary between runs masked."""
    text = re.sub(r"(?m)^(Date: +).*$", r"\1(now)", raw.decode())
    text = re.sub(r"(?m)^(Ring ID: +[0-9a-f]+)\.[0-9a-f]+$", r"\1.(some)", text)
    # knet discovers the MTU gradually.
    text = re.sub(r"mtu: \d+", "mtu: (some)", text)
    return re.sub(r"(?m)(join_count \(u32\) = )\d+$", r"\1(some)", text)


def as_model(config: Config) -> ClusterConfig:
    """Convert the configuration of a real daemon to the model's configuration."""
    options = quorum_settings(
        {
            f"quorum.{name}": str(value) if name == "auto_tie_breaker_node" else value
            for name, value in config.quorum.items()
        }
    )
    options["device"] = None if config.device is None else _device(config.device)
    options["provider"] = config.provider or ""
    return ClusterConfig(
        nodes=tuple(
            NodeConfig(
                node.nodeid,
                1 if node.votes is None else node.votes,
                node.name or f"node{node.nodeid}",
                (node.address, node.second_address) if node.second_link else (node.address,),
            )
            for node in config.nodes
        ),
        cluster_name="votequorum-ipc-test",
        **options,
    )


def _device(device: Device) -> DeviceConfig:
    timeouts = {"timeout": device.timeout, "sync_timeout": device.sync_timeout}
    given = {name: value for name, value in timeouts.items() if value is not None}
    return DeviceConfig(device.model, device.votes, **given)


@contextlib.asynccontextmanager
async def served(
    config: ClusterConfig,
    transport: Literal["shm", "socket"],
    up: Sequence[int] = (),
    access: AccessRule | None = None,
    latency: Latency | None = None,
) -> AsyncIterator[Simulation]:
    """Serve the simulator, with all nodes running or only those in `up`.

    Node 1 listens on corosync's standard socket names.
    """

    def address(nodeid: int) -> str | None:
        return None if nodeid == 1 else f"@node{nodeid}-{{service}}"

    async with open_simulation(
        config, address=address, transport=transport, access=access, latency=latency
    ) as simulation:
        simulation.up(*(up or config.nodeids))
        yield simulation


async def client_of(subject: Daemon | None) -> Votequorum:
    """Our client on a real daemon, or on the daemon served in the test's namespace."""
    if subject is None:
        return await Votequorum.initialize()
    with subject.namespace():
        return await Votequorum.initialize()


async def flush_totem() -> None:
    """Wait until all pending multicasts are delivered."""
    # Totem delivers messages in order, so the join acts as a barrier.
    with trio.fail_after(DEADLINE):
        async with Cpg.initialize() as cpg:
            await cpg.join("barrier")
            await cpg.next_event()
