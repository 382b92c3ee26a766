"""Tests that a command rejected by `serve` leaves the cluster unchanged."""

from __future__ import annotations

import socket

import pytest

from votequorum_ipc import Busy
from votequorum_ipc._addresses import locate
from votequorum_ipc.cli.serve.console import Console
from votequorum_ipc.testing import configuration, simulated_cluster


async def test_failed_node_start_changes_nothing() -> None:
    """If an address is in use or a node is unknown, no node is started or moved."""
    async with simulated_cluster(4) as cluster:
        cluster.kill(3, 4)
        console = Console(cluster)
        console.run("split 1:2")

        def view() -> object:
            return (dict(console.partitions), cluster.model.partitions(), cluster.model.node(1).ring_id)

        before = view()
        target, _ = locate("cmap", cluster.address(4))
        with socket.socket(socket.AF_UNIX) as taken:
            taken.bind(target)
            with pytest.raises(Busy):
                console.run("up 1:1,3,4")
        assert view() == before
        with pytest.raises(ValueError, match="no such node: 5"):
            console.run("up 1:1 2:5")
        assert view() == before

        console.run("up 1:1,3,4")
        assert console.partitions == {1: 1, 2: 1, 3: 1, 4: 1}
        assert cluster.model.partitions() == [(1, 2, 3, 4)]


async def test_commands_can_remove_and_reconnect_nodes() -> None:
    """`leave` removes nodes cleanly, and `heal` merges the partitions."""
    async with simulated_cluster(4, allow_downscale=True) as cluster:
        console = Console(cluster)
        console.run("leave 3,4")
        assert cluster.model.partitions() == [(1, 2)]
        assert cluster.model.node(1).votequorum.db.us.expected_votes == 2  # a crash would leave 4
        console.run("split 1:1 2:2")
        console.run("up 4:3")
        console.run("heal")
        assert cluster.model.partitions() == [(1, 2, 3)]
        assert console.partitions == dict.fromkeys((1, 2, 3, 4), 0)
        for wrong, why in (("leave", "missing node ids"), ("heal 1", "no arguments")):
            with pytest.raises(ValueError, match=why):
                console.run(wrong)


async def test_reload_applies_new_config() -> None:
    configs = [configuration(3), configuration(2), configuration(3, {"expected_votes": 5})]
    async with simulated_cluster(2) as cluster:
        console = Console(cluster, lambda: configs.pop(0))
        console.run("reload")
        console.run("up 3")
        assert cluster.model.partitions() == [(1, 2, 3)]
        with pytest.raises(ValueError, match="missing from the new configuration"):
            console.run("reload")
        console.run("reload")
        assert cluster.model.node(1).votequorum.db.us.expected_votes == 5


async def test_console_sees_node_added_by_reload() -> None:
    async with simulated_cluster(2) as cluster:
        console = Console(cluster)
        console.run("split 1:2")
        cluster.reload(configuration(3))
        assert console.partitions == {1: 0, 2: 1, 3: 0}
        console.run("up 3")
        assert cluster.model.partitions() == [(1, 3), (2,)]


async def test_reload_requires_config_file() -> None:
    async with simulated_cluster(2) as cluster:
        with pytest.raises(ValueError, match="--config"):
            Console(cluster).run("reload")
