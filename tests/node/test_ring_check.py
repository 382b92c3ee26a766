"""Tests that `corosync-cmapctl -C totem` neither raises a false alarm nor hides a lost token."""

import time

import pytest
import trio

from votequorum_ipc import BeingDecided, watch_quorum
from votequorum_ipc.testing import simulated_cluster

TOKEN_AGE = "stats.srp.time_since_token_last_received"
TOKEN_COUNT = "stats.srp.orf_token_rx"
RING_COUNT = "stats.srp.operational_entered"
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
