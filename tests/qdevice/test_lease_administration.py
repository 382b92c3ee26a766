"""Tests that routine administration never changes the outcome of a split: exactly one side is quorate.

A device infers an operator's override from the expected votes, which all of these actions change too.
The search is `thorough`. The other test replays histories, some of which once broke the guarantee.
"""

from __future__ import annotations

import contextlib
import enum
from dataclasses import dataclass
from functools import partial

import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from votequorum_ipc import Cmap, InvalidParam
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig
from votequorum_ipc.qdevice import Lease, run_qdevice
from votequorum_ipc.strategies import fuzz_settings
from votequorum_ipc.testing import simulated_cluster

from .support import Store

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("without_logging")]


def cluster_config(node_votes, device_votes, expected_votes=None):
    nodes = tuple(NodeConfig(nodeid, votes) for nodeid, votes in enumerate(node_votes, start=1))
    device = DeviceConfig(votes=device_votes, timeout=5000, sync_timeout=5000)
    return ClusterConfig(nodes, device=device, expected_votes=expected_votes)


# The manual calls all of these layouts safe with a `Lease`.
CONFIGS = {
    "2+1": cluster_config([1] * 2, 1),
    "3+default": cluster_config([1] * 3, None),
    "3+1": cluster_config([1] * 3, 1),
    "4+1": cluster_config([1] * 4, 1),
    "4+2": cluster_config([1] * 4, 2),
    "5+1": cluster_config([1] * 5, 1),
    "5+2 with expected_votes": cluster_config([1] * 5, 2, expected_votes=7),
    "unequal votes": cluster_config([1, 2, 3], 1, expected_votes=7),
}

HISTORIES_PER_CONFIG = 200

ACTION_INTERVAL = 3
"""Seconds between two actions. Several actions fit between a split and the takeover of the lease."""

TAKEOVER_TIME = 35
"""Seconds for the lease's `silence` and `vote_life`, a reconnect, and a few polls."""


class Action(enum.Enum):
    CHANGE_KEY = enum.auto()
    EXPECT_ALL_VOTES = enum.auto()
    RELOAD = enum.auto()
    RESTART = enum.auto()


@dataclass(frozen=True)
class History:
    """Actions and the nodes to run them on, before and after `side` is split off. Node 1 has the lease."""

    before: list[tuple[Action, list[int]]]
    side: set[int]
    after: list[tuple[Action, list[int]]]


@st.composite
def histories(draw, config):
    # Favor the closest split, where the device's vote matters most.
    count = len(config.nodes)
    size = draw(st.just(count // 2) | st.integers(1, count - 1))
    sides = config.nodeids[:size], config.nodeids[size:]
    one_node = st.tuples(st.sampled_from(config.nodeids))
    one_per_side = st.tuples(*map(st.sampled_from, sides))
    actions = st.tuples(st.sampled_from(Action), (one_per_side | one_node).map(list))
    after = draw(st.lists(actions, max_size=3))
    before = draw(st.lists(actions, max_size=3))
    return History(before, set(sides[0]), after)


def all_votes(config):
    node_votes = sum(node.votes for node in config.nodes)
    return node_votes + (config.device.votes or node_votes - 1)


async def administer(cluster, actions):
    await trio.sleep(ACTION_INTERVAL)
    for action, nodes in actions:
        for node in nodes:
            await perform(cluster, action, node)
        await trio.sleep(ACTION_INTERVAL)


async def perform(cluster, action, node):
    match action:
        case Action.CHANGE_KEY:
            async with Cmap.initialize(address=cluster.address(node)) as cmap:
                await cmap.set("quorum.note", f"changed at {trio.current_time()}")
        case Action.EXPECT_ALL_VOTES:
            async with await cluster.connect(node) as votequorum:
                # corosync rejects a value that would end the partition's quorum.
                with contextlib.suppress(InvalidParam):
                    await votequorum.setexpected(all_votes(cluster.config))
        case Action.RELOAD:
            cluster.reload(cluster.config)
        case Action.RESTART:
            cluster.leave(node)
            await trio.sleep(1)
            cluster.up(node)


async def quorate_sides(config, history):
    sides = [history.side, set(config.nodeids) - history.side]
    store = Store({})
    async with simulated_cluster(config=config) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(cluster.keep_time)
        for node in config.nodeids:
            await nursery.start(partial(run_qdevice, "lease", Lease(store), address=cluster.address(node)))
            await trio.sleep(0.1)

        await administer(cluster, history.before)
        cluster.partition(*sides)
        await administer(cluster, history.after)
        await trio.sleep(TAKEOVER_TIME)
        quorate = [side for side in sides if any(map(cluster.has_quorum, side))]
        nursery.cancel_scope.cancel()
    return quorate


def check_history(config, history):
    quorate = trio.run(quorate_sides, config, history, clock=trio.testing.MockClock(autojump_threshold=0))
    assert len(quorate) == 1


PINNED = {
    "setexpected, then the holder is isolated": ("3+1", History([(Action.EXPECT_ALL_VOTES, [2])], {1}, [])),
    "setexpected in the minority": ("5+1", History([], {1, 2}, [(Action.EXPECT_ALL_VOTES, [1])])),
    "key changes on both sides": ("5+1", History([], {1, 2}, [(Action.CHANGE_KEY, [2, 3])])),
    "restarts and a reload": (
        "3+1",
        History([(Action.RESTART, [2])], {1}, [(Action.RELOAD, [1]), (Action.RESTART, [1])]),
    ),
}


@pytest.mark.parametrize(("layout", "history"), PINNED.values(), ids=PINNED)
def test_pinned_administration(layout, history):
    check_history(CONFIGS[layout], history)


@pytest.mark.thorough
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("layout", CONFIGS)
@settings(fuzz_settings, max_examples=HISTORIES_PER_CONFIG)
@given(data=st.data())
def test_generated_administration(layout, data):
    config = CONFIGS[layout]
    check_history(config, data.draw(histories(config)))
