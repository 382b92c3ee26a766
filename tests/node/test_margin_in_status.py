"""Checks that `cluster_status` and `watch_quorum` report the margin of a simulated cluster.

These tests only run under trio, because computing the margin involves no I/O.
`tests/node/test_watch_backends.py` covers the other backends.
"""

from __future__ import annotations

import math

import pytest

from harness.waiting import DEADLINE
from votequorum_ipc import Cmap, cluster_status, watch_quorum
from votequorum_ipc.cluster import TieBreaker
from votequorum_ipc.ipc import sibling
from votequorum_ipc.node._following.notifications import _tie_breaker
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.types import Value, ValueType


@pytest.mark.parametrize(
    ("breaker", "alone"),
    [(TieBreaker.LOWEST, (1,)), (TieBreaker.HIGHEST, (4,)), ((3, 2), (3,))],
    ids=["lowest", "highest", "list"],
)
async def test_tie_breaker_is_single_point_of_failure(
    breaker: TieBreaker | tuple[int, ...], alone: tuple[int, ...]
) -> None:
    async with simulated_cluster(nodes=4, auto_tie_breaker=breaker) as cluster:
        cluster.kill(next(nodeid for nodeid in (1, 2, 3, 4) if nodeid not in alone))
        status = await cluster_status(cluster.address(alone[0]))
    assert status.margin is not None
    assert (status.margin.nodes, status.margin.alone) == (0, alone)


async def test_node_loss_reduces_failure_tolerance() -> None:
    async with (
        simulated_cluster(nodes=3) as cluster,
        watch_quorum(cluster.address(), patience=DEADLINE) as watcher,
    ):
        before = await watcher.current()
        cluster.kill(3)
        after = await watcher.current()
    assert before.margin is not None
    assert after.margin is not None
    assert (before.margin.nodes, after.margin.nodes) == (1, 0)


async def test_invalid_tie_breaker_does_not_break_status() -> None:
    """Only the margin is missing from the status."""
    async with simulated_cluster(nodes=4, auto_tie_breaker=TieBreaker.LOWEST) as cluster:
        async with Cmap.initialize(address=sibling(cluster.address(), "cmap")) as cmap:
            await cmap.set("runtime.votequorum.atb_type", math.inf, ValueType.DOUBLE)
        status = await cluster_status(cluster.address())
    assert (status.quorate, status.margin) == (True, None)


def test_huge_node_id_makes_tie_breaker_unknown() -> None:
    found: dict[str, Value] = {"runtime.votequorum.atb_type": 3, "quorum.auto_tie_breaker_node": "9" * 5000}
    assert _tie_breaker(found) is None
