"""Tests the detection of a ring that delivers no messages."""

from contextlib import aclosing

from votequorum_ipc.node._following import delivery
from votequorum_ipc.node.services import Services
from votequorum_ipc.testing import simulated_cluster


async def test_undelivered_join_is_a_stall(monkeypatch):
    async with (
        simulated_cluster(3, detection_delay=True) as cluster,
        aclosing(Services(cluster.address(1))) as services,
    ):
        cluster.set_statistic(1, "stats.srp.mcast_retx", 7)
        assert not await delivery.is_stalled(services, retransmits=1)
        cluster.partition({1}, {2, 3})
        monkeypatch.setattr(delivery, "DELIVERY_SECONDS", 0.1)
        assert not await delivery.is_stalled(services, retransmits=7), "the token is lost"
        assert await delivery.is_stalled(services, retransmits=1)


async def test_missing_cpg_is_no_stall(unused_address):
    async with aclosing(Services(unused_address)) as services:
        assert not await delivery.is_stalled(services, retransmits=1)
