"""Checks that a timeout distinguishes a pending quorum decision from a daemon that doesn't respond."""

from __future__ import annotations

from unittest import mock

import pytest
import trio
import trio.testing

from tests.node.support import TOKEN_AGE
from votequorum_ipc import BeingDecided, Timeout, cluster_status, watch_quorum
from votequorum_ipc.daemon.services.base import NodeService
from votequorum_ipc.node._following.pending_decision import track_pending
from votequorum_ipc.node.follow import open_follower
from votequorum_ipc.testing import DeviceConfig, simulated_cluster


async def test_hang_while_pending(autojump_clock: trio.testing.MockClock) -> None:
    """corosync sends no notifications while it waits for a device, just as if it were hung."""
    async with simulated_cluster(2, device=DeviceConfig()) as cluster, await cluster.connect(1) as device:
        await device.qdevice_register("silent")
        await device.qdevice_poll("silent", 1, (await cluster_status(cluster.address(1))).ring_id)
        with track_pending() as pending:
            async with open_follower(cluster.address(1)) as follower, trio.open_nursery() as nursery:
                cluster.kill(2)
                nursery.start_soon(follower.read)
                await trio.sleep(10)
                assert "device has not voted" in str(pending.timeout_error(10))
                cluster.pause(1)
                await trio.sleep(3)
                assert pending.timeout_error(13) is None
                nursery.cancel_scope.cancel()


async def test_decision_clears_report(autojump_clock: trio.testing.MockClock) -> None:
    async with simulated_cluster(2) as cluster:
        cluster.set_statistic(1, TOKEN_AGE, 9000)
        with track_pending() as pending:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cluster_status, cluster.address(1))
                await trio.sleep(1)
                assert pending.timeout_error(1) is not None
                cluster.reform(1)
            assert pending.timeout_error(1) is None


async def test_untracked_query_does_not_poll(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with simulated_cluster(2, device=DeviceConfig()) as cluster, await cluster.connect(1) as device:
        await device.qdevice_register("silent")
        await device.qdevice_poll("silent", 1, (await cluster_status(cluster.address(1))).ring_id)
        async with open_follower(cluster.address(1)) as follower, trio.open_nursery() as nursery:
            cluster.kill(2)
            nursery.start_soon(follower.read)
            await trio.sleep(10)
            poll = mock.Mock(wraps=follower.poll)
            monkeypatch.setattr(follower, "poll", poll)
            await trio.sleep(10)
            assert nursery.child_tasks, "the decision must still be pending"
            poll.assert_not_called()
            nursery.cancel_scope.cancel()


async def first_error_after(fault, delay, patience):
    """Lose the token, and inject a fault `delay` seconds into the next query. Return that query's error."""
    async with (
        simulated_cluster(3) as cluster,
        watch_quorum(cluster.address(1), patience=patience) as watcher,
        trio.open_nursery() as nursery,
    ):

        async def inject():
            await trio.sleep(delay)
            fault(cluster)

        assert (await watcher.current()).quorate
        cluster.set_statistic(1, TOKEN_AGE, 9000)
        nursery.start_soon(inject)
        with trio.fail_after(patience + 0.01):
            return (await watcher.current()).error


@pytest.mark.sweep
@pytest.mark.parametrize("patience", [5, 1.5, 0.6])
@pytest.mark.parametrize("share", [0.45, 0.1, 0.25, 0.35])
class TestFaultDuringRetries:
    """The queries that wait for one decision share a timeout, so a late one has little time left."""

    async def test_deferral_is_not_hang(self, autojump_clock, monkeypatch, patience, share):
        """When a synchronization begins, corosync defers requests before it announces anything."""

        def synchronize(cluster):
            monkeypatch.setattr(NodeService, "is_paused_for", lambda service, client: service.waits_for_sync)

        assert isinstance(await first_error_after(synchronize, share * patience, patience), BeingDecided)

    async def test_hang_is_reported(self, autojump_clock, patience, share):
        error = await first_error_after(lambda cluster: cluster.pause(1), share * patience, patience)
        assert isinstance(error, Timeout)
