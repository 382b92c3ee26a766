"""Which clients the simulator serves during a membership change."""

import pytest
import trio.testing

from votequorum_ipc.ipc import connect
from votequorum_ipc.testing import DeviceConfig, simulated_cluster


async def start_sync(cluster, vq):
    """Start a membership change that waits for a silent quorum device."""
    await vq.trackstart()
    ring_id = (await vq.next_event()).ring_id
    await vq.qdevice_register("silent")
    await vq.qdevice_poll("silent", True, ring_id)
    cluster.kill(3)
    cluster.advance(10)
    assert cluster.model.is_synchronising(1)


@pytest.mark.parametrize(
    ("service", "detection_delay", "waits"),
    [("quorum", True, False), ("quorum", False, True), ("cpg", True, True)],
)
async def test_new_client_during_sync(service, detection_delay, waits):
    """Even a client that is served immediately must wait during the next change."""
    device = DeviceConfig(votes=1, timeout=600_000, sync_timeout=600_000)
    async with simulated_cluster(3, device=device, detection_delay=detection_delay) as cluster:
        vq = await cluster.connect(1)
        await start_sync(cluster, vq)
        async with connect(service, address=cluster.address(1)) as connection:
            await trio.testing.wait_all_tasks_blocked()
            assert connection._is_paused() is waits
            await vq.qdevice_poll("silent", True, cluster.model.node(1).ring_id)
            cluster.kill(2)
            cluster.advance(10)
            await trio.testing.wait_all_tasks_blocked()
            assert connection._is_paused()
