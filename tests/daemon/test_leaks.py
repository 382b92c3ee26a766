"""Tests that no file descriptors, mappings or files are leaked, no matter how a connection is closed."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from harness.waiting import DEADLINE, eventually_async
from votequorum_ipc import Cmap, Quorum, TrackFlags, Votequorum
from votequorum_ipc.cfg import Cfg
from votequorum_ipc.ipc.handshake import set_up
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster
from votequorum_ipc.types import TransportName


def open_resources() -> tuple[int, int, list[str]]:
    """Return this process's file descriptor count, its ring mapping count, and its files in /dev/shm."""
    descriptors = len(list(Path("/proc/self/fd").iterdir()))
    mappings = Path("/proc/self/maps").read_text().count("/dev/shm/qb-")
    return descriptors, mappings, [path.name for path in Path("/dev/shm").glob(f"qb-{os.getpid()}-*")]


async def connects(cluster: SimulatedCluster) -> None:
    for client in (Votequorum, Quorum, Cmap, Cfg):
        make: Any = client
        async with make.initialize(address=cluster.address(1)):
            pass


async def tracks_and_disconnects(cluster: SimulatedCluster) -> None:
    async with Votequorum.initialize(address=cluster.address(1)) as vq:
        await vq.trackstart(flags=TrackFlags.CHANGES)


async def handshake_only(cluster: SimulatedCluster) -> None:
    (await set_up("votequorum", 8192, cluster.address(1))).socket.close()


async def loses_its_node(cluster: SimulatedCluster) -> None:
    async with Votequorum.initialize(address=cluster.address(2)):
        cluster.kill(2)
    cluster.up(2)


async def is_cancelled(cluster: SimulatedCluster) -> None:
    """Cancel `initialize` one scheduler step later each time, until it completes."""
    handles = []

    async def initialize() -> None:
        handles.append(await Votequorum.initialize(address=cluster.address(1)))

    steps = 0
    while not handles:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(initialize)
            for _ in range(steps):
                await trio.lowlevel.checkpoint()
            nursery.cancel_scope.cancel()
        steps += 1
    await handles[0].finalize()


ENDS: list[Callable[[SimulatedCluster], Awaitable[None]]] = [
    connects,
    tracks_and_disconnects,
    handshake_only,
    loses_its_node,
    is_cancelled,
]


@pytest.mark.extended
@pytest.mark.parametrize("end", ENDS)
async def test_no_leak_after_disconnect(
    transport: TransportName, end: Callable[[SimulatedCluster], Awaitable[None]]
) -> None:
    # A killed process with the same id may have left files.
    old_files = open_resources()[2]
    async with simulated_cluster(3, transport=transport) as cluster:
        await end(cluster)
        await trio.testing.wait_all_tasks_blocked(0.01)
        before = open_resources()
        for _ in range(10):
            await end(cluster)
            # The server's own task closes the server's end.
            await trio.testing.wait_all_tasks_blocked(0.01)
        assert open_resources() == before
        assert before[2] == old_files


async def test_no_leak_after_cluster_exit(transport: TransportName) -> None:
    before = open_resources()
    for _ in range(5):
        async with simulated_cluster(3, transport=transport) as cluster:
            await (await cluster.connect(1)).trackstart()
            bare = await set_up("cmap", 8192, cluster.address(2))
        bare.socket.close()
    assert open_resources() == before


async def test_no_leak_after_cancellation(transport: TransportName) -> None:
    before = open_resources()
    with trio.CancelScope() as scope:
        async with simulated_cluster(3, transport=transport) as cluster:
            await cluster.connect(1)
            scope.cancel()
            await trio.sleep_forever()
    assert open_resources() == before


CLIENT = """
import sys, trio
from votequorum_ipc import Votequorum
async def main():
    async with Votequorum.initialize(address=sys.argv[1]) as vq:
        await vq.trackstart()
        print("connected", flush=True)
        while True:
            await vq.getinfo()
trio.run(main)
"""


def started(address: str) -> subprocess.Popen[bytes]:
    """Start a client process.

    We avoid trio here, because its worker threads may still be in an earlier test's network namespace.
    """
    command = [sys.executable, "-c", CLIENT, address]
    return subprocess.Popen(command, stdout=subprocess.PIPE, cwd=Path(__file__).parents[2])


async def test_no_leak_after_killed_client(transport: TransportName) -> None:
    async with simulated_cluster(3, transport=transport) as cluster:
        before = open_resources()
        with started(cluster.address(1)) as process:
            assert process.stdout
            try:
                with trio.fail_after(DEADLINE):
                    await trio.lowlevel.wait_readable(process.stdout)
                assert process.stdout.read(1) == b"c"
                cluster.partition({1}, {2, 3})
            finally:
                process.kill()
        await eventually_async(lambda: cluster.server.admission.connections == 0)
        assert open_resources() == before


async def test_no_leak_after_failed_accept(transport: TransportName, monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate running out of space while creating a connection's files."""
    from votequorum_ipc import CsError

    def refuse(*args: object) -> None:
        raise OSError(28, "No space left on device")

    async with simulated_cluster(1, transport=transport) as cluster:
        before = open_resources()
        monkeypatch.setattr(os, "posix_fallocate", refuse)
        for _ in range(3):
            with pytest.raises(CsError):
                await cluster.connect(1)
        monkeypatch.undo()
        assert open_resources() == before
        assert (await (await cluster.connect(1)).getinfo()).node_id == 1
