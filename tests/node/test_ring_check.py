"""Tests how a watcher reads the statistics after `corosync-cmapctl -C totem`, and while a ring is forming."""

import time

import pytest
import trio

from votequorum_ipc import BeingDecided, watch_quorum
from votequorum_ipc.testing import simulated_cluster

TOKEN_AGE = "stats.srp.time_since_token_last_received"
TOKEN_COUNT = "stats.srp.orf_token_rx"
RING_COUNT = "stats.srp.operational_entered"
RECOVERY_COUNT = "stats.srp.recovery_entered"
UPTIME = 5000


@pytest.fixture
async def cluster(monkeypatch):
    monkeypatch.setattr(time, "monotonic", lambda: UPTIME)
    async with simulated_cluster(3) as cluster:
        yield cluster


def clear(cluster):
    """Set the values that corosync 3.1.7 reports if it computes the age before the next token arrives."""
    cluster.set_statistic(1, RING_COUNT, 0)
    cluster.set_statistic(1, TOKEN_COUNT, 0)
    cluster.set_statistic(1, TOKEN_AGE, UPTIME * 1000)


async def test_stats_reset_is_not_mistaken_for_token_loss(autojump_clock, cluster):
    async def pass_token():
        await trio.sleep(1.5)  # after the iterator's next poll
        cluster.set_statistic(1, TOKEN_COUNT, 1)

    async with watch_quorum(cluster.address(1)) as watcher, trio.open_nursery() as nursery:
        assert (await anext(watcher)).quorate
        clear(cluster)
        nursery.start_soon(pass_token)
        with trio.move_on_after(5):
            pytest.fail(f"false alarm: {(await anext(watcher)).reason}")


async def test_token_loss_is_detected_despite_stats_reset(autojump_clock, cluster):
    async with watch_quorum(cluster.address(1)) as watcher:
        cluster.set_statistic(1, TOKEN_AGE, 5000)
        assert isinstance((await watcher.current()).error, BeingDecided)
        clear(cluster)
        assert isinstance((await watcher.current()).error, BeingDecided)


async def test_token_loss_is_detected_after_stats_are_cleared(autojump_clock, cluster):
    async with watch_quorum(cluster.address(1)) as watcher:
        clear(cluster)
        cluster.set_statistic(1, TOKEN_COUNT, 3)
        cluster.set_statistic(1, TOKEN_AGE, 5000)
        assert isinstance((await watcher.current()).error, BeingDecided)


def lose_token(cluster):
    cluster.set_statistic(1, TOKEN_AGE, 5000)


def pause(cluster):
    cluster.pause(1)
    cluster.advance(20)
    cluster.resume(1)


@pytest.fixture(params=[2, 5], ids=["no-failed-recovery", "failed-recoveries"])
def recoveries(request, cluster):
    cluster.set_statistic(1, RING_COUNT, 2)
    cluster.set_statistic(1, RECOVERY_COUNT, request.param)
    cluster.set_statistic(1, TOKEN_COUNT, 118)
    return request.param


def receive_token(cluster):
    cluster.set_statistic(1, TOKEN_COUNT, 119)
    cluster.set_statistic(1, TOKEN_AGE, 0)


@pytest.mark.parametrize("fault", [lose_token, pause])
async def test_token_of_forming_ring_does_not_restore_quorum(autojump_clock, cluster, recoveries, fault):
    """The counters change as they do in a corosync 3.1.7 that is short of CPU time."""
    async with watch_quorum(cluster.address(1)) as watcher:
        fault(cluster)
        assert isinstance((await watcher.current()).error, BeingDecided)
        cluster.set_statistic(1, RECOVERY_COUNT, recoveries + 1)
        receive_token(cluster)
        for _ in range(3):
            assert isinstance((await watcher.current()).error, BeingDecided)
        cluster.set_statistic(1, RING_COUNT, 3)
        assert (await watcher.current()).quorate


@pytest.mark.parametrize("fault", [lose_token, pause])
async def test_token_of_current_ring_restores_quorum(autojump_clock, cluster, recoveries, fault):
    async with watch_quorum(cluster.address(1)) as watcher:
        fault(cluster)
        assert isinstance((await watcher.current()).error, BeingDecided)
        receive_token(cluster)
        assert (await watcher.current()).quorate


async def test_new_ring_is_trusted_despite_same_ring_count(autojump_clock, cluster, recoveries):
    """After the statistics are cleared, the count can reach its old value again between two calls."""
    async with watch_quorum(cluster.address(1)) as watcher:
        lose_token(cluster)
        assert isinstance((await watcher.current()).error, BeingDecided)
        cluster.kill(3)
        cluster.set_statistic(1, RECOVERY_COUNT, recoveries + 1)
        receive_token(cluster)
        assert (await watcher.current()).quorate
