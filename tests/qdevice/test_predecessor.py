"""Tests when a new registration waits. tests/against_corosync/test_device_restart.py shows why it must."""

import pytest
import trio

from votequorum_ipc.daemon.service import Route
from votequorum_ipc.daemon.services.cpg import CpgService
from votequorum_ipc.qdevice import QuorumDevice
from votequorum_ipc.testing import DeviceConfig, simulated_cluster
from votequorum_ipc.wire import cpg as wire


@pytest.fixture
async def cluster(autojump_clock):
    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster:
        yield cluster


async def test_hung_cpg_is_skipped(autojump_clock, cluster, monkeypatch):
    monkeypatch.setitem(CpgService.routes, wire.JOIN.id, Route(wire.JOIN, lambda *_: None))
    with trio.fail_after(3):
        async with QuorumDevice("device", address=cluster.address(1)) as device:
            await device.cast(True)


async def test_votes_are_read_after_synchronization(autojump_clock, cluster, caplog):
    """cmap doesn't respond until node 1's device has voted on the new ring."""
    async with QuorumDevice("device", address=cluster.address(1)) as slow, trio.open_nursery() as nursery:

        async def vote_late():
            await trio.sleep(5)
            await slow.cast(False, await slow.next_view())

        await slow.cast(False)
        cluster.kill(3)
        nursery.start_soon(vote_late)
        async with QuorumDevice("device", address=cluster.address(2)) as device:
            cluster.partition({1}, {2})
            await device.cast(True, await device.next_view())
    assert "the other nodes could be quorate" in caplog.text
