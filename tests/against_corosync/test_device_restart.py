"""Tests that a device can be restarted while its predecessor's unregistration waits for the token.

The token goes from node 1 to node 2, so once node 2 is isolated, no later node can send.
"""

from __future__ import annotations

import pytest
import trio

from harness.cluster import three_nodes
from harness.config import Config, Device, Node
from harness.waiting import DEADLINE
from tests.qdevice.support import CAST, flush_totem_queue, watch
from votequorum_ipc.qdevice import QuorumDevice

pytestmark = [pytest.mark.extended, pytest.mark.slow, pytest.mark.usefixtures("no_withdrawal_timeout")]

DEVICE = Device(model="votequorum-ipc", timeout=600_000, sync_timeout=3000)


async def assert_successor_votes(node):
    async with QuorumDevice("device") as successor, watch(node) as (watched,):
        await flush_totem_queue()
        await successor.cast(True, await successor.next_view())
        await watched.until_flags(CAST)


async def test_restart_without_token(start_cluster):
    cluster = start_cluster(Config(nodes=(Node(1), Node(2)), device=DEVICE, totem={"token": 2000}))
    with cluster[2].namespace():
        async with QuorumDevice("device") as predecessor:
            await predecessor.cast(True)
            await flush_totem_queue()
            cluster.isolate(2)
        await assert_successor_votes(cluster[2])


async def test_restart_during_synchronization(start_cluster):
    """Node 1's device doesn't vote on the new ring, so the nodes synchronize for `sync_timeout`."""
    cluster = start_cluster(Config(nodes=three_nodes(), device=DEVICE, totem={"token": 2000}))
    with cluster[1].namespace():
        async with QuorumDevice("device") as silent:
            await silent.cast(True)
            with cluster[3].namespace():
                async with QuorumDevice("device") as predecessor:
                    await predecessor.cast(True)
                    await flush_totem_queue()
                    cluster.isolate(2)
                with trio.fail_after(DEADLINE):
                    await silent.changed()
                await assert_successor_votes(cluster[3])
