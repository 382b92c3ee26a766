"""The simulated cluster in the test's own loop."""

from __future__ import annotations

from dataclasses import fields

import trio
from trio.testing import wait_all_tasks_blocked

from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.testing import DeviceConfig, simulated_cluster
from votequorum_ipc.testing.cluster import QuorumOptions


def test_an_editor_knows_every_option_of_a_cluster():
    options = {field.name for field in fields(ClusterConfig)} - {"nodes", "file_keys"}
    assert options == {*QuorumOptions.__annotations__}


async def test_a_node_starts_while_a_device_poll_is_overdue(mock_clock):
    async with (
        simulated_cluster(nodes=2, device=DeviceConfig(votes=1)) as cluster,
        trio.open_nursery() as nursery,
    ):
        cluster.kill(2)
        cluster.qdevice(1)
        nursery.start_soon(cluster.keep_time)
        await wait_all_tasks_blocked()
        mock_clock.jump(5)
        cluster.up(2)
        assert (await (await cluster.connect(2)).getinfo()).node_id == 2
        nursery.cancel_scope.cancel()
