"""Tests for `cluster_status` and `Overview`. The tests of the `status` command cover most of the results."""

import trio

from harness.daemon import Daemon
from votequorum_ipc import ClusterStatus, cluster_status
from votequorum_ipc.node import overview
from votequorum_ipc.testing import simulated_cluster


async def test_status_of_a_one_node_cluster_is_correct(daemon: Daemon) -> None:
    cluster = await cluster_status()
    assert isinstance(cluster, ClusterStatus)
    assert (cluster.node_id, cluster.quorate, cluster.provider) == (1, True, "corosync_votequorum")
    (member,) = cluster.members
    assert (member.name, member.local, member.info) == ("node1", True, cluster.info)
    assert cluster.device is None


async def test_status_is_reread_after_links(autojump_clock, cluster, monkeypatch):
    async def split_while_reading(services, nodes):
        cluster.partition({1}, {2, 3})
        return ()

    monkeypatch.setattr(overview, "read_links", split_while_reading)
    assert not (await overview.read_once(cluster.address(1))).status.quorate


async def test_observer_requires_provider(autojump_clock):
    async with (
        simulated_cluster(1, provider="") as cluster,
        overview.Observer(cluster.address(1)) as observer,
    ):
        assert (await observer.read()).status is None


async def test_observer_timeout_covers_all_services(autojump_clock, cluster):
    async with overview.Observer(cluster.address(1), seconds=4) as observer:
        await observer.read()
        cluster.pause(1)
        with trio.fail_after(4):
            assert set((await observer.read()).unanswered) == set(overview.SOURCES)
