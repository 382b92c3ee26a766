"""With `detection_delay`, a simulated node reports the token's age, so a watcher sees the failover."""

import pytest
import trio

from votequorum_ipc import BeingDecided, Cmap, watch_quorum
from votequorum_ipc.testing import simulated_cluster


async def token_age(cluster, node):
    async with Cmap.initialize(map="stats", address=cluster.address(node)) as stats:
        return await stats.get("stats.srp.time_since_token_last_received")


@pytest.mark.parametrize(("node", "quorate"), [(1, False), (2, True)])
async def test_failover_is_unknown_on_both_sides(autojump_clock, node, quorate):
    async with (
        simulated_cluster(3, detection_delay=True) as cluster,
        watch_quorum(cluster.address(node)) as watcher,
    ):
        cluster.partition({1}, {2, 3})
        cluster.advance(3.6)
        assert (await watcher.current()).quorate
        cluster.advance(1.6)
        assert isinstance((await watcher.current()).error, BeingDecided)
        cluster.settle()
        assert (await watcher.current()).quorate is quorate


async def test_token_age_is_updated_periodically(autojump_clock):
    async with simulated_cluster(3, detection_delay=True) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(cluster.keep_time)
        await trio.sleep(0.25)
        cluster.kill(3)
        ages = []
        for _ in range(9):
            await trio.sleep(1)
            ages.append(await token_age(cluster, 1))
        nursery.cancel_scope.cancel()
    assert ages == [0, 1250, 2750, 2750, 4250, 5750, 5750, 7250, 0]


async def test_token_age_does_not_reveal_pause():
    async with simulated_cluster(3, detection_delay=True) as cluster:
        cluster.pause(1)
        cluster.partition({1})
        cluster.advance(30)
        cluster.resume(1)
        assert await token_age(cluster, 1) == 0


async def test_token_age_without_detection_delay():
    async with simulated_cluster(3) as cluster:
        cluster.pause(3)
        cluster.advance(6)
        assert await token_age(cluster, 1) == 0
