"""A `TokenProbe` only accepts its own, latest join as proof of a token."""

import os
from contextlib import aclosing

import pytest
import trio.testing

from votequorum_ipc import Security
from votequorum_ipc.node._following.token_probe import TokenProbe
from votequorum_ipc.node.services import Services
from votequorum_ipc.testing import simulated_cluster


async def test_start_discards_completed_join(mock_clock):
    async with (
        simulated_cluster(2, detection_delay=True) as cluster,
        aclosing(TokenProbe(Services(cluster.address(1)))) as probe,
    ):
        await probe.start()
        await trio.testing.wait_all_tasks_blocked()
        cluster.partition({1}, {2})
        await probe.start()
        await trio.testing.wait_all_tasks_blocked()
        assert not probe.has_completed()


async def test_each_probe_has_own_group(mock_clock, cluster):
    async with (
        aclosing(TokenProbe(Services(cluster.address(1)))) as first,
        aclosing(TokenProbe(Services(cluster.address(1)))) as second,
    ):
        assert await first.has_seen_token()
        assert await second.has_seen_token()
        assert not first.has_completed()


async def test_untrusted_server_proves_nothing(mock_clock, cluster):
    async with aclosing(TokenProbe(Services(cluster.address(1), server_uids=[os.getuid() + 1]))) as probe:
        with pytest.raises(Security):
            await probe.has_seen_token()
