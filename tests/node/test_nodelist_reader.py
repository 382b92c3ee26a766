"""Compares the node list that we read by key name with the daemon's own listing."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest

from harness.config import Config
from votequorum_ipc import Cfg, Cmap
from votequorum_ipc.cmap import COROSYNC_2_KEY
from votequorum_ipc.node._config.configured_votes import node_votes
from votequorum_ipc.node._config.nodelist_reader import read_nodelist
from votequorum_ipc.testing import simulated_cluster


def node(nodeid, links=(0,)):
    addresses = [f"ring{link}_addr: 127.0.{link}.{nodeid}" for link in links]
    return "\n".join([f"nodeid: {nodeid}", f"name: node{nodeid}", *addresses])


async def reload(daemon, entries):
    """Reload a file that has a `node` section for each entry."""
    sections = "".join(f"node {{\n{entry}\n}}\n" for entry in entries)
    text = replace(daemon.config, nodes=()).render(daemon.directory / "state")
    (daemon.directory / "corosync.conf").write_text(text.replace("nodelist {\n", "nodelist {\n" + sections))
    async with Cfg.initialize() as cfg:
        await cfg.reload_config()


@pytest.mark.parametrize(
    "entries",
    [
        pytest.param([*[""] * 16, node(1), *[""] * 16, node(2), "", node(3)], id="empty sections"),
        pytest.param(["quorum_votes: 3", node(1), "name: spare"], id="partial entries"),
        pytest.param([node(1, [0, 2, 7]), node(2, [0, 2, 7])], id="several links"),
        pytest.param([node(1, [1]), node(2, [1])], id="no link 0"),
    ],
)
async def test_unusual_node_list(start_daemon, entries):
    daemon = start_daemon(Config(knet=True))
    with daemon.namespace():
        await reload(daemon, [node(1, [0, 1])])
        await reload(daemon, entries)
        async with Cmap.initialize() as cmap:
            keys = await read_nodelist(cmap)
            assert keys == await cmap.items("nodelist.")
            assert len(node_votes(keys)) == len(entries) - entries.count("")


@pytest.mark.parametrize("size", [1, 16, 17, 18, 35])
async def test_all_nodes_are_read(size):
    async with simulated_cluster(size) as cluster, Cmap.initialize(address=cluster.address(1)) as cmap:
        assert await read_nodelist(cmap) == await cmap.items("nodelist.")


class InterruptedCmap:
    """Reads one key at a time, and awaits `interrupt` before the read with the given number."""

    def __init__(self, cmap, number, interrupt):
        self.reads_left = number
        self._cmap = cmap
        self._interrupt = interrupt

    async def get_or_none(self, key):
        if self.reads_left == 0:
            await self._interrupt()
        self.reads_left -= 1
        return await self._cmap.get_or_none(key)

    async def get_all(self, keys):
        values = {key: await self.get_or_none(key) for key in keys}
        return {key: value for key, value in values.items() if value is not None}


async def assert_never_mixed(address, switch_node_list):
    async with Cmap.initialize(address=address) as cmap:
        for number in itertools.count(step=3):
            old = await cmap.items("nodelist.")
            interrupted = InterruptedCmap(cmap, number, switch_node_list)
            keys = await read_nodelist(interrupted)
            if interrupted.reads_left >= 0:
                return
            new = await cmap.items("nodelist.")
            assert new != old
            assert keys in (old, new)


@pytest.mark.extended
async def test_corosync_reload_during_read(start_daemon):
    daemon = start_daemon(Config())
    lists = itertools.cycle([[node(2), node(1), node(3)], [node(1), node(3)]])
    with daemon.namespace():
        await assert_never_mixed(None, lambda: reload(daemon, next(lists)))


@pytest.mark.extended
async def test_simulated_reload_during_read():
    async with simulated_cluster(4) as cluster:
        cluster.kill(1)
        configs = itertools.cycle([replace(cluster.config, nodes=cluster.config.nodes[1:]), cluster.config])

        async def switch_node_list():
            cluster.reload(next(configs))

        await assert_never_mixed(cluster.address(2), switch_node_list)


async def test_corosync_2_node_at_any_position():
    nodelist = {"nodelist.local_node_pos": 0, "nodelist.node.0.nodeid": 1, "nodelist.node.500.nodeid": 2}
    keys = {**nodelist, COROSYNC_2_KEY: 0}

    class OldCmap:
        async def get_or_none(self, name):
            return keys.get(name)

        async def get_all(self, names):
            return {name: keys[name] for name in names if name in keys}

        async def items(self, prefix):
            assert not "nodelist.local_node_pos".startswith(prefix)
            return {name: value for name, value in keys.items() if name.startswith(prefix)}

    assert await read_nodelist(OldCmap()) == nodelist
