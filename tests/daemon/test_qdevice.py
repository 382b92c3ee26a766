"""A simulated cluster's own quorum device, as its clients see it."""

from __future__ import annotations

import pytest

from votequorum_ipc import Access, Exist, InfoFlags
from votequorum_ipc.daemon import Simulation
from votequorum_ipc.testing import DeviceConfig, Latency, simulated_cluster


@pytest.mark.parametrize("latency", [None, Latency(seed=1)])
async def test_device_vote_persists_until_changed(latency: Latency | None) -> None:
    async with simulated_cluster(3, device=DeviceConfig(votes=2), latency=latency) as cluster:
        votequorum = await cluster.connect(1)

        async def counted() -> tuple[int, bool]:
            cluster.settle()
            info = await votequorum.getinfo()
            return info.total_votes, info.quorate

        cluster.qdevice(1)
        assert await counted() == (5, True)
        cluster.kill(2, 3)
        cluster.advance(60)  # longer than any of the device's timeouts
        assert await counted() == (3, True)
        cluster.qdevice(1, False)
        assert await counted() == (1, False)
        cluster.qdevice(1, True)
        assert await counted() == (3, True)
        cluster.qdevice(1, None)
        assert await counted() == (1, False)
        assert InfoFlags.QDEVICE_REGISTERED not in (await votequorum.getinfo()).flags


async def test_device_can_be_restarted_with_its_node() -> None:
    """The device stops with its node, and can be started again."""
    async with simulated_cluster(2, device=DeviceConfig(votes=1)) as cluster:
        cluster.qdevice(1)
        cluster.kill(1)
        with pytest.raises(ValueError, match="node 1 is not up"):
            cluster.qdevice(1)
        cluster.up(1)
        votequorum = await cluster.connect(1)
        assert (await votequorum.getinfo()).total_votes == 2
        cluster.qdevice(1)
        assert (await votequorum.getinfo()).total_votes == 3


async def test_running_device_cannot_be_renamed() -> None:
    async with simulated_cluster(2, device=DeviceConfig(votes=1)) as cluster:
        cluster.qdevice(1, name="first")
        cluster.qdevice(1, False)
        with pytest.raises(Exist, match="first"):
            cluster.qdevice(1, name="second")


async def test_unconfigured_quorum_device_is_rejected() -> None:
    async with simulated_cluster(2) as cluster:
        with pytest.raises(Access, match="model is not set"):
            cluster.qdevice(1)


@pytest.mark.parametrize(
    "pass_time", [Simulation.settle, lambda cluster: cluster.advance(30)], ids=["settle", "advance"]
)
@pytest.mark.parametrize("latency", [None, Latency(seed=1)], ids=["instant", "latency"])
@pytest.mark.parametrize("sync_timeout", [30_000, 500])
async def test_device_polls_during_failover(pass_time, latency, sync_timeout) -> None:
    """The failure detection takes longer than the device's timeout."""
    device = DeviceConfig(votes=1, sync_timeout=sync_timeout)
    options = {"device": device, "token": 5000, "detection_delay": True, "latency": latency}
    async with simulated_cluster(2, **options) as cluster:
        cluster.qdevice(1)
        pass_time(cluster)
        assert cluster.model.is_settled
        quorum = await cluster.connect_quorum(1, model=0)
        await quorum.trackstart()
        cluster.kill(2)
        pass_time(cluster)
        assert cluster.model.partitions() == [(1,)]
        assert {event.quorate for event in iter(quorum.next_event_nowait, None)} == {True}


async def test_silent_device_times_out_in_settle() -> None:
    device = DeviceConfig(votes=1)
    async with simulated_cluster(2, device=device, token=5000, detection_delay=True) as cluster:
        votequorum = await cluster.connect(1)
        await votequorum.trackstart()
        await votequorum.qdevice_register("silent")
        await votequorum.qdevice_poll("silent", True, votequorum.next_event_nowait().ring_id)
        cluster.kill(2)
        cluster.settle()
        assert not cluster.model.node(1).quorate
