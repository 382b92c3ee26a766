"""Tests that only one program runs a device on each node."""

import contextlib
import os
import socket

import pytest

from votequorum_ipc import Busy, InfoFlags, Votequorum
from votequorum_ipc.qdevice import QuorumDevice, instance_lock
from votequorum_ipc.qdevice.instance_lock import InstanceLock
from votequorum_ipc.testing import DeviceConfig, simulated_cluster


async def assert_refused(address):
    with pytest.raises(Busy, match="already running"):
        async with QuorumDevice("disk", address=address):
            pass


async def test_second_device_is_refused():
    async with (
        simulated_cluster(2, device=DeviceConfig()) as cluster,
        QuorumDevice("disk", address=cluster.address(1)) as first,
        Votequorum.initialize(address=cluster.address(1)) as vq,
    ):
        await first.cast(True)
        await assert_refused(cluster.address(1))
        assert InfoFlags.QDEVICE_CAST_VOTE in (await vq.getinfo()).flags


async def test_refusal_waits_for_first_poll(monkeypatch):
    async with (
        simulated_cluster(2, device=DeviceConfig()) as cluster,
        QuorumDevice("disk", address=cluster.address(1)) as first,
    ):

        async def poll_meanwhile(seconds):
            await first.cast(False)

        monkeypatch.setattr(instance_lock, "sleep", poll_meanwhile)
        await assert_refused(cluster.address(1))


async def test_successor_takes_over():
    async with simulated_cluster(2, device=DeviceConfig()) as cluster:
        for _ in range(2):
            async with QuorumDevice("disk", address=cluster.address(1), leave_registered=True) as device:
                await device.cast(True)


async def test_holder_that_has_not_polled_counts(autojump_clock):
    """Its registration can wait for a new ring, and its first decision for a slow store."""
    async with (
        simulated_cluster(2, device=DeviceConfig()) as cluster,
        QuorumDevice("disk", address=cluster.address(1)),
    ):
        await assert_refused(cluster.address(1))


async def test_name_without_device_does_not_block(autojump_clock):
    async with simulated_cluster(2, device=DeviceConfig()) as cluster:
        with socket.socket(socket.AF_UNIX) as other:
            other.bind(InstanceLock("disk", cluster.address(1))._socket_name())
            async with QuorumDevice("disk", address=cluster.address(1)) as device:
                await device.cast(True)


async def test_other_user_cannot_block(autojump_clock, monkeypatch):
    monkeypatch.setattr(instance_lock, "is_root_or_us", lambda uid: False)
    async with simulated_cluster(2, device=DeviceConfig()) as cluster:
        with contextlib.closing(InstanceLock("disk", cluster.address(1))) as other:
            assert not other._is_taken_by_other()
            async with QuorumDevice("disk", address=cluster.address(1)) as device:
                await device.cast(True)


async def test_lock_is_taken_once_free(autojump_clock):
    async with simulated_cluster(2, device=DeviceConfig()) as cluster:
        with socket.socket(socket.AF_UNIX) as other:
            other.bind(InstanceLock("disk", cluster.address(1))._socket_name())
            async with QuorumDevice("disk", address=cluster.address(1)) as device:
                other.close()
                await device.cast(True)
                await assert_refused(cluster.address(1))


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_child_does_not_keep_lock(unused_address):
    with contextlib.closing(InstanceLock("disk", unused_address)) as lock:
        assert not lock._is_taken_by_other()
        pid = os.fork()
        if pid == 0:
            os._exit(0 if lock._socket.fileno() == -1 else 1)
        assert os.waitpid(pid, 0)[1] == 0
