"""The measurement loop: isolate a node, wait until both sides have detected it, heal, and repeat.

A node is isolated by taking its link down at the switch, so the other nodes only see it go silent. The timing
is random, because the token can be anywhere. If permitted, the process runs with real-time priority, so that
other load on the machine does not delay its timestamps.
"""

from __future__ import annotations

import contextlib
import os
import random
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import trio

from harness.cluster import Cluster, cluster
from harness.waiting import eventually_async
from votequorum_ipc import Cmap

from .figures import Cut, Series
from .observer import Observer, device, observe
from .series import Plan

_TIMEOUTS: Final = ("token", "token_retransmit", "hold", "consensus", "join", "merge")

_DETECTION_TIMEOUT: Final = 60.0
"""The measurement fails if either side detects nothing within this many seconds."""


def measure(plan: Plan, cuts: int, seed: int, progress: Callable[[], None]) -> Series:
    """Start a cluster and partition it `cuts` times, calling `progress` after each."""
    with (
        tempfile.TemporaryDirectory() as directory,
        cluster(plan.config, Path(directory)) as nodes,
        _real_time_priority(),
    ):
        return trio.run(_measure, nodes, plan, cuts, random.Random(seed), progress)


async def _measure(
    nodes: Cluster, plan: Plan, cuts: int, rng: random.Random, progress: Callable[[], None]
) -> Series:
    results = []
    async with _observe_nodes(nodes, plan) as observers:
        for number in range(cuts):
            await _wait_until_settled(nodes, observers)
            await trio.sleep(rng.uniform(0, 2))
            results.append(await _cut(nodes, observers, plan, plan.isolated[number % len(plan.isolated)]))
            nodes.heal()
            progress()
    return Series(plan.title, await _read_timeouts(nodes), tuple(results))


@contextlib.asynccontextmanager
async def _observe_nodes(nodes: Cluster, plan: Plan) -> AsyncIterator[list[Observer]]:
    async with contextlib.AsyncExitStack() as stack:
        for node in nodes:
            if plan.favored is not None:
                favored = node.nodeid == plan.favored
                await stack.enter_async_context(device(node, favored=favored, nodes=len(nodes.nodes)))
        yield [await stack.enter_async_context(observe(node)) for node in nodes]


async def _wait_until_settled(nodes: Cluster, observers: Sequence[Observer]) -> None:
    """Wait until all nodes are in one quorate membership with all votes."""
    await nodes.until_agreed(within=_DETECTION_TIMEOUT)
    votes = len(nodes.nodes)
    if nodes[1].config.device is not None:
        votes += 1

    def settled() -> bool:
        return all(
            one.responses and one.responses[-1].quorate and one.responses[-1].total_votes == votes
            for one in observers
        )

    await eventually_async(settled, within=_DETECTION_TIMEOUT, otherwise=nodes.describe)


async def _cut(nodes: Cluster, observers: Sequence[Observer], plan: Plan, nodeid: int) -> Cut:
    for one in observers:
        one.clear()
    started_at = time.monotonic()
    if plan.one_way:
        nodes.switch.deafen(nodeid)
    else:
        nodes.switch.unplug(nodeid)
    cut = time.monotonic()
    if plan.paused:
        with nodes[nodeid].frozen():
            await trio.sleep(plan.paused)
    [isolated] = [one for one in observers if one.nodeid == nodeid]
    others = [one for one in observers if one.nodeid != nodeid]

    def detected() -> bool:
        return _reports_not_quorate(isolated) and all(_has_excluded(one, nodeid) for one in others)

    await eventually_async(detected, within=_DETECTION_TIMEOUT, otherwise=nodes.describe)
    votes_before = isolated.responses[0].total_votes
    first_reduced_response = min(
        response.at for one in others for response in one.responses if response.total_votes < votes_before
    )
    return Cut(
        node=nodeid,
        took=cut - started_at,
        others_announced=min(_exclusion_time(one, nodeid) for one in others) - cut,
        others_answered=first_reduced_response - cut,
        announced=min(one.at for one in isolated.notifications if not one.quorate) - cut,
        last_quorate_answer=max(response.at for response in isolated.responses if response.quorate) - cut,
    )


def _reports_not_quorate(isolated: Observer) -> bool:
    announced = any(not one.quorate for one in isolated.notifications)
    return announced and not isolated.responses[-1].quorate


def _has_excluded(one: Observer, nodeid: int) -> bool:
    announced = any(each.quorate and nodeid not in each.members for each in one.notifications)
    return announced and one.responses[-1].total_votes < one.responses[0].total_votes


def _exclusion_time(one: Observer, nodeid: int) -> float:
    return min(each.at for each in one.notifications if each.quorate and nodeid not in each.members)


async def _read_timeouts(nodes: Cluster) -> dict[str, int]:
    with nodes[1].namespace():
        handle = await Cmap.initialize()
    async with handle:
        return {name: int(await handle.get(f"runtime.config.totem.{name}")) for name in _TIMEOUTS}


@contextlib.contextmanager
def _real_time_priority() -> Iterator[None]:
    """Run with the lowest real-time priority if permitted. Child processes do not inherit it."""
    before = os.sched_getscheduler(0), os.sched_getparam(0)
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))
    try:
        yield
    finally:
        os.sched_setscheduler(0, *before)
