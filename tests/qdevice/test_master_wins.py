"""A device takes over from a process that has left master_wins enabled."""

from functools import partial

import pytest
import trio

from harness.config import Config, Device, Node
from harness.waiting import DEADLINE
from votequorum_ipc import Cmap, Votequorum
from votequorum_ipc.qdevice import Lease, QuorumDevice, run_qdevice
from votequorum_ipc.testing import DeviceConfig, simulated_cluster

from .support import CONFIRMED, MASTER_WINS, Store


async def getinfo(address):
    async with Votequorum.initialize(address=address) as votequorum:
        return await votequorum.getinfo()


@pytest.fixture
async def address(autojump_clock):
    """The address of a node that is only quorate because of master_wins."""
    async with simulated_cluster(4, device=DeviceConfig(votes=1)) as cluster:
        cluster.kill(2, 3, 4)
        address = cluster.address(1)
        async with QuorumDevice("disk", address=address, master_wins=True, leave_registered=True) as device:
            await device.cast(True)
        yield address


@pytest.mark.parametrize("vote", [True, False])
async def test_first_vote_disables_master_wins(autojump_clock, address, vote, caplog):
    async with QuorumDevice("disk", address=address) as device:
        await device.cast(vote)
        await device.cast(vote)
        assert MASTER_WINS not in (await getinfo(address)).flags
    assert caplog.text.count("earlier process's master_wins") == 1


async def test_exit_disables_master_wins(autojump_clock, address):
    async with QuorumDevice("disk", address=address):
        pass
    # Unregistering only clears the flag that getinfo reports.
    async with Cmap.initialize(address=address) as cmap:
        assert await cmap.get("runtime.votequorum.qdevice_master_wins") == 0


async def test_option_keeps_master_wins(autojump_clock, address):
    async with QuorumDevice("disk", address=address, master_wins=True) as device:
        await device.cast(True)
        assert (await getinfo(address)).quorate


async def test_set_master_wins_keeps_quorum(autojump_clock, address):
    async with QuorumDevice("disk", address=address) as device:
        assert (await getinfo(address)).quorate
        await device.set_master_wins(True)
        await device.cast(True)
        assert (await getinfo(address)).quorate


@pytest.mark.parametrize("is_enabled_again", [False, True])
async def test_first_lease_vote_in_minority(autojump_clock, address, is_enabled_again):
    sender, ballots = trio.open_memory_channel(10)
    lease = Lease(Store({2: CONFIRMED}))
    run = partial(run_qdevice, "disk", lease, address=address, report=sender.send_nowait)
    async with trio.open_nursery() as nursery:
        device = await nursery.start(run)
        if is_enabled_again:
            await device.set_master_wins(True)
        ballot = await ballots.receive()
        nursery.cancel_scope.cancel()
    assert ballot.vote is is_enabled_again


@pytest.mark.extended
async def test_corosync_minority_loses_quorum(start_daemon):
    nodes = tuple(Node(nodeid, f"127.0.0.{nodeid}") for nodeid in (1, 2, 3, 4))
    daemon = start_daemon(Config(nodes=nodes, device=Device(votes=1, timeout=100_000)))

    async def vote_until(device, quorate):
        while (await device.next_view(0.02)).quorate != quorate:
            await device.cast(True)

    with daemon.namespace(), trio.fail_after(DEADLINE):
        async with QuorumDevice("disk", master_wins=True, leave_registered=True) as device:
            await vote_until(device, quorate=True)
        async with QuorumDevice("disk") as device:
            await vote_until(device, quorate=False)


async def test_no_warning_about_withheld_vote(autojump_clock, caplog):
    """With master_wins, the device never withholds its vote."""
    async with (
        simulated_cluster(5, device=DeviceConfig(votes=2)) as cluster,
        QuorumDevice("disk", address=cluster.address(1), master_wins=True) as device,
    ):
        await device.cast(True)
        assert "set expected_votes" not in caplog.text
        await device.set_master_wins(False)
        await device.cast(True)
        assert "set expected_votes" in caplog.text
