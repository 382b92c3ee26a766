"""The properties and the summary of a `QuorumView`, in each state."""

import pytest

from harness.config import Config
from harness.waiting import DEADLINE
from votequorum_ipc import blocking, cluster_status, watch_quorum
from votequorum_ipc.testing import simulated_cluster


async def current_view(address):
    async with watch_quorum(address, patience=DEADLINE) as watcher:
        return await watcher.current()


async def test_known_view_has_the_node_status():
    async with simulated_cluster(nodes=3) as cluster:
        view = await current_view(cluster.address(1))
        status = await cluster_status(cluster.address(1))
    assert view.ring_id == status.ring_id
    assert view.margin.nodes == 1
    assert [node.node_id for node in view.configured] == [1, 2, 3]


async def test_unknown_view_has_no_votes_or_members(tmp_path):
    view = await current_view(f"{tmp_path}/{{service}}")
    assert (view.quorate, view.ring_id, view.info, view.margin) == (None, None, None, None)
    assert (view.members, view.configured, view.expected_votes) == ((), (), 0)
    assert str(view).startswith("unknown: ")
    assert str(tmp_path) in str(view)


@pytest.mark.parametrize(
    ("down", "summary"),
    [
        ((), "quorate: 3 of 3 votes, nodes 1, 2, 3"),
        ((2, 3), "not quorate: 1 of 3 votes, node 1"),
    ],
)
async def test_summary_has_votes_and_members(down, summary):
    async with simulated_cluster(nodes=3) as cluster:
        cluster.kill(*down)
        assert str(await current_view(cluster.address(1))) == summary


def test_summary_without_provider_has_no_votes(start_daemon):
    daemon = start_daemon(Config(provider=None))
    with daemon.host.namespace(), blocking.watch_quorum(patience=DEADLINE, require_provider=False) as watcher:
        assert str(watcher.current()) == "quorate: node 1"
