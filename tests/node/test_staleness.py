"""Tests that an isolated node stops reporting quorum no later than `getinfo` does. Uses a mock clock."""

import pytest
import trio

from votequorum_ipc import InfoFlags, cluster_status, watch_quorum
from votequorum_ipc.testing import simulated_cluster

STEP = 0.25
"""The interval between two comparisons, in seconds."""


@pytest.mark.parametrize("token", [100, 3000])
async def test_watcher_sees_quorum_loss_without_delay(autojump_clock, token):
    """With a short token timeout, corosync decides before the token age reveals the partition."""
    views = []

    async def iterate():
        async for view in iterated:
            views.append(view)

    async with (
        simulated_cluster(2, token=token, detection_delay=True) as cluster,
        watch_quorum(cluster.address(1)) as queried,
        watch_quorum(cluster.address(1)) as iterated,
        trio.open_nursery() as nursery,
    ):
        vq = await cluster.connect(1)
        nursery.start_soon(cluster.keep_time)
        nursery.start_soon(iterate)
        await trio.sleep(STEP)
        assert (await queried.current()).quorate
        assert views[-1].quorate

        cluster.partition({1}, {2})
        with trio.fail_after(10):
            while InfoFlags.QUORATE in (await vq.getinfo()).flags:
                # Give the watcher a recent result, which it must not reuse.
                with trio.move_on_after(STEP / 2):
                    await queried.current()
                await trio.sleep(STEP)

        assert not views[-1].quorate
        assert not (await queried.current()).quorate
        assert not (await cluster_status(cluster.address(1))).quorate
        nursery.cancel_scope.cancel()
