"""Checks that we can recover if corosync has lost the name of a registered device.

On real nodes, the race that causes this depends on timing, so we rename the device to "" instead. The
simulation reaches the race itself.
"""

from __future__ import annotations

import sys

import pytest

from harness.config import SLOW_TOTEM, Config, Device, Node
from harness.waiting import eventually_async
from votequorum_ipc import Cmap, Exist, InvalidParam, Votequorum
from votequorum_ipc.qdevice import QuorumDevice, instance_lock
from votequorum_ipc.wire import votequorum as wire
from votequorum_ipc.wire.call import Call

from .support import CAST, REGISTERED

pytestmark = pytest.mark.usefixtures("no_withdrawal_timeout")

QDEVICE = [sys.executable, "-m", "votequorum_ipc", "qdevice"]


@pytest.fixture
def pair(start_cluster):
    section = Device(model="votequorum-ipc", votes=1, timeout=60_000)
    return start_cluster(Config(nodes=(Node(1), Node(2)), device=section, totem=SLOW_TOTEM))


@pytest.fixture
def node(pair):
    return pair[1]


async def lose_name(node):
    async with Votequorum.initialize() as handle:
        await handle._call(Call(wire.QDEVICE_UPDATE, wire.STATUS_RESPONSE, oldname="device", newname=""))
    await eventually_async(lambda: node.info()["qdevice_name"] == b"")


async def until_unregistered(node):
    """The node's own messages can restore the flags for a moment."""
    await eventually_async(lambda: not node.info()["flags"] & (REGISTERED | CAST))


@pytest.mark.parametrize("polls_again", [False, True])
async def test_device_withdraws_without_its_name(node, polls_again):
    with node.namespace():
        async with QuorumDevice("device", master_wins=True) as device:
            await device.cast(True)
            await lose_name(node)
            if polls_again:
                with pytest.raises(InvalidParam, match="corosync has lost the name"):
                    await device.cast(True)
        assert device.left_behind == ()
        await until_unregistered(node)
        async with Cmap.initialize() as cmap:
            assert await cmap.get("runtime.votequorum.qdevice_master_wins") == 0


async def test_rejected_device_removes_a_nameless_registration(node):
    with node.namespace():
        async with QuorumDevice("device", leave_registered=True):
            await lose_name(node)
        device = QuorumDevice("device")
        with pytest.raises(Exist, match="corosync has lost the name"):
            await device.__aenter__()
        assert device.left_behind == ()
        await until_unregistered(node)
        async with device:
            await device.cast(True)


async def test_commands_handle_a_nameless_registration(node):
    with node.namespace():
        async with QuorumDevice("device", leave_registered=True) as device:
            await device.cast(True)
            await lose_name(node)
    status = node.run([*QDEVICE, "status"]).stdout
    assert "(lost)" in status
    assert "not registered" not in status
    node.run([*QDEVICE, "unregister"], check=True)
    await until_unregistered(node)


@pytest.mark.parametrize("name", ["device", "other"])
async def test_successor_stays_registered(node, name, monkeypatch):
    """The predecessor runs as another user. Otherwise, a successor with the same name is refused."""
    monkeypatch.setattr(instance_lock, "is_root_or_us", lambda uid: False)
    with node.namespace():
        device = await QuorumDevice("device", master_wins=True).__aenter__()
        await lose_name(node)
        with pytest.raises(InvalidParam):
            await device.cast(True)
        node.run([*QDEVICE, "unregister"], check=True)
        await until_unregistered(node)
        async with QuorumDevice(name) as successor:
            await device.__aexit__(None, None, None)
            await successor.cast(True)
            await eventually_async(lambda: node.info()["flags"] & CAST)


@pytest.mark.parametrize("name", ["device", "other"])
async def test_vote_is_reported_if_a_peer_restores_the_name(pair, node, name):
    with node.namespace():
        device = await QuorumDevice("device", master_wins=True).__aenter__()
    await device.cast(True)
    with node.namespace():
        await lose_name(node)
    with pytest.raises(InvalidParam):
        await device.cast(True)
    with pair[2].namespace():
        async with QuorumDevice(name):
            await eventually_async(lambda: node.info()["qdevice_name"] == name.encode())
            await device.__aexit__(None, None, None)
    await eventually_async(lambda: node.info()["flags"] & CAST)
    master_wins, vote = device.left_behind
    assert master_wins.startswith("master_wins remains")
    assert vote.startswith("corosync counts its vote")
