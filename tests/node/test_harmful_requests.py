"""Checks that our programs avoid the valid cmap requests that harm corosync.

Whether corosync crashes depends on timing, so these tests check what the simulator receives.
against_corosync/test_memory_safety.py watches the real daemon.
"""

from __future__ import annotations

from contextlib import aclosing
from types import SimpleNamespace

import pytest
import trio

from tests.cli.command import run_cli
from votequorum_ipc import Access, cluster_status, watch_quorum
from votequorum_ipc._running.lock import LockPermit
from votequorum_ipc.daemon.node.icmap import Icmap
from votequorum_ipc.daemon.services.cmap import _Tracker
from votequorum_ipc.qdevice import QuorumDevice
from votequorum_ipc.testing import DeviceConfig, simulated_cluster

pytestmark = pytest.mark.usefixtures("long_cmap_timeout")


@pytest.fixture
def prefixes(monkeypatch):
    """The prefixes that the simulator's clients have listed and tracked."""
    seen = SimpleNamespace(listed=[], tracked=[])
    names = Icmap.names
    initialize = _Tracker.__init__

    def record_listing(icmap, prefix=""):
        seen.listed.append(prefix)
        return names(icmap, prefix)

    def record_tracker(tracker, key, *arguments):
        seen.tracked.append(key)
        initialize(tracker, key, *arguments)

    monkeypatch.setattr(Icmap, "names", record_listing)
    monkeypatch.setattr(_Tracker, "__init__", record_tracker)
    return seen


async def watcher(cluster):
    async with watch_quorum(cluster.address(1)) as quorum:
        await quorum.current()
        cluster.reload(cluster.config)
        await quorum.current()


async def device(cluster):
    async with QuorumDevice("disk", address=cluster.address(1)) as own:
        cluster.reload(cluster.config)
        await own.cast(True)


async def lock(cluster):
    # Unlike `run_while_quorate`, this returns once the lock has read its settings.
    async with aclosing(LockPermit("job", stop_within=1, address=cluster.address(1))) as permit:
        await permit.next_permission()


@pytest.mark.parametrize("program", [watcher, device, lock])
async def test_long_running_program_is_safe(program, prefixes):
    async with simulated_cluster(2, device=DeviceConfig()) as cluster:
        await program(cluster)
    assert prefixes.tracked
    assert not any("quorum.".startswith(prefix) for prefix in prefixes.tracked)
    assert prefixes.listed == []


async def test_rejected_device_lists_nothing(prefixes):
    async with simulated_cluster(2) as cluster:
        with pytest.raises(Access, match="model is not set"):
            await device(cluster)
    assert prefixes.listed == []


async def test_cluster_status_adds_no_tracker(prefixes):
    async with simulated_cluster(3) as cluster:
        assert len((await cluster_status(cluster.address(1))).configured) == 3
    assert prefixes.tracked == prefixes.listed == []


@pytest.mark.parametrize(
    ("command", "output"),
    [
        ("health", "node2"),
        ("status", "node2"),
        ("links", "node2"),
        ("exporter --once", "node1"),
        ("holder job", "no quorum"),
    ],
)
async def test_one_shot_command_adds_no_tracker(command, output, prefixes):
    async with simulated_cluster(2) as cluster:
        cluster.kill(2)
        result = await trio.to_thread.run_sync(run_cli, *command.split(), "--address", cluster.address(1))
    assert output in result.stdout + result.stderr
    assert prefixes.tracked == prefixes.listed == []
