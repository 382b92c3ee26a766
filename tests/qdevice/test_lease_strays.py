"""Tests that neither a private store nor a removed node makes a second partition quorate.

The shared store is empty at first, so its confirmation races with the faults. The search is `thorough`. The
other test replays histories that once broke the guarantee.
"""

from __future__ import annotations

import contextlib
import enum
from dataclasses import replace

import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig
from votequorum_ipc.qdevice import Lease, run_qdevice
from votequorum_ipc.strategies import fuzz_settings
from votequorum_ipc.testing import simulated_cluster

from .support import Store

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("without_logging")]

HISTORIES_PER_SIZE = 100

DEVICE = DeviceConfig(timeout=5000, sync_timeout=5000)

TAKEOVER_TIME = 35
"""Seconds for the lease's `silence` and `vote_life`, a reconnect, and a few polls."""

REMOVAL_TIME = 7
"""Seconds for the remaining nodes to notice a reload and take the lease, and for the holder to notice."""


class Action(enum.Enum):
    START = enum.auto()
    START_UNMOUNTED = enum.auto()
    MOUNT = enum.auto()
    STOP = enum.auto()
    ISOLATE = enum.auto()
    HEAL = enum.auto()
    REMOVE = enum.auto()


class Machines:
    """The nodes and their devices. A removed node moves to `outside`, which keeps the old configuration."""

    def __init__(self, cluster, outside, nursery):
        self.cluster = cluster
        self.removed = None
        self._outside = outside
        self._nursery = nursery
        self._shared = {}
        self._own_disks = {node: {} for node in cluster.config.nodeids}
        self._stores = {node: Store(self._shared) for node in cluster.config.nodeids}
        self._devices = {}

    async def perform(self, action, node):
        match action:
            case Action.START | Action.START_UNMOUNTED:
                await self._stop(node)
                self._stores[node].records = self._shared if action is Action.START else self._own_disks[node]
                self._start(node, Lease(self._stores[node]))
            case Action.MOUNT:
                self._stores[node].records = self._shared
            case Action.STOP:
                await self._stop(node)
            case Action.ISOLATE if node != self.removed:
                self.cluster.partition({node}, set(self.cluster.config.nodeids) - {node})
            case Action.HEAL:
                self.cluster.heal()
            case Action.REMOVE if self.removed is None and len(self.cluster.config.nodes) > 2:
                await self._remove(node)

    async def restart_all(self, nodes):
        """Repair the network and the mounts. Stopping all devices makes them forget a private record."""
        self.cluster.heal()
        for node in self.cluster.config.nodeids:
            await self._stop(node)
        for node in nodes:
            await self.perform(Action.START, node)
            await trio.sleep(0.1)

    async def wait(self, seconds):
        for _ in range(seconds):
            await trio.sleep(1)
            partitions = set()
            for node in self._stores:
                if self._cluster_of(node).has_quorum(node):
                    assert node != self.removed
                    partitions.add(frozenset(self.cluster.model.node(node).members))
            assert len(partitions) <= 1

    async def _remove(self, node):
        """The guarantee needs all remaining nodes and their devices. The removed device is restarted."""
        was_running = node in self._devices
        await self._stop(node)
        self.cluster.kill(node)
        remaining = tuple(entry for entry in self.cluster.config.nodes if entry.nodeid != node)
        for _ in range(2):
            self.cluster.reload(replace(self.cluster.config, nodes=remaining))
        self.removed = node
        self._outside.up(node)
        if was_running:
            self._start(node, Lease(self._stores[node]))
        await self.restart_all(self.cluster.config.nodeids)
        await trio.sleep(REMOVAL_TIME)

    def _cluster_of(self, node):
        return self._outside if node == self.removed else self.cluster

    def _start(self, node, lease):
        async def run(scope):
            with scope:
                await run_qdevice("lease", lease, address=self._cluster_of(node).address(node))

        self._devices[node] = trio.CancelScope()
        self._nursery.start_soon(run, self._devices[node])

    async def _stop(self, node):
        if node in self._devices:
            self._devices.pop(node).cancel()
            await trio.sleep(0.1)


@contextlib.asynccontextmanager
async def running_machines(size):
    config = ClusterConfig(tuple(map(NodeConfig, range(1, size + 1))), device=DEVICE)
    async with (
        simulated_cluster(config=config) as cluster,
        simulated_cluster(config=config) as outside,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(cluster.keep_time)
        nursery.start_soon(outside.keep_time)
        outside.kill(*config.nodeids)
        yield Machines(cluster, outside, nursery)
        nursery.cancel_scope.cancel()


async def run_history(size, history):
    async with running_machines(size) as machines:
        for action, node, seconds in history:
            await machines.perform(action, node)
            await machines.wait(seconds)
        await machines.wait(TAKEOVER_TIME)

        # After a repair, any node must be able to survive alone.
        survivor, *others = machines.cluster.config.nodeids
        await machines.restart_all([*others, survivor])
        await machines.wait(5)
        machines.cluster.kill(*others)
        await machines.wait(TAKEOVER_TIME)
        assert machines.cluster.has_quorum(survivor)


def check_history(size, history):
    trio.run(run_history, size, history, clock=trio.testing.MockClock(autojump_threshold=0))


PINNED = {
    "isolated and unmounted": (
        2,
        [(Action.ISOLATE, 2, 0), (Action.START, 1, 0), (Action.START_UNMOUNTED, 2, 0)],
    ),
    "unmounted twice": (
        2,
        [
            (Action.START_UNMOUNTED, 2, 15),
            (Action.STOP, 2, 0),
            (Action.START, 1, 0),
            (Action.START, 2, 5),
            (Action.ISOLATE, 2, 0),
            (Action.START_UNMOUNTED, 2, 0),
        ],
    ),
    "removed holder": (3, [(Action.START, 3, 1), (Action.START, 1, 5), (Action.REMOVE, 3, 0)]),
    "removed node and a pause": (
        3,
        [(Action.REMOVE, 3, 0), (Action.START, 3, 0), (Action.STOP, 1, 0), (Action.STOP, 2, 0)],
    ),
}


@pytest.mark.parametrize(("size", "history"), PINNED.values(), ids=PINNED)
def test_pinned_strays(size, history):
    check_history(size, history)


@st.composite
def histories(draw, size):
    """Steps of an action, a node and a wait in seconds. Each node starts its device at least once."""
    waits = st.sampled_from([0, 1, 3, 15])
    starts = st.sampled_from([Action.START, Action.START_UNMOUNTED])
    steps = [(draw(starts), node, draw(waits)) for node in range(1, size + 1)]
    steps.append((Action.ISOLATE, draw(st.integers(1, size)), draw(waits)))
    steps += draw(st.lists(st.tuples(st.sampled_from(Action), st.integers(1, size), waits), max_size=10))
    return draw(st.permutations(steps))


@pytest.mark.thorough
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("size", [2, 3, 4])
@settings(fuzz_settings, max_examples=HISTORIES_PER_SIZE)
@given(data=st.data())
def test_generated_strays(size, data):
    check_history(size, data.draw(histories(size)))
