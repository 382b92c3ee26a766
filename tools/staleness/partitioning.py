"""The measurement loop: isolate a node, wait until both sides have detected it, heal, and repeat.

A node is isolated by taking its link down at the switch, so the other nodes only see it go silent. The timing
is random, because the token can be anywhere. If permitted, the process runs with real-time priority like
corosync, so that other load on the machine does not inflate the results.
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
from .series import Plan
from .witness import Witness, device, witness

_TIMEOUTS: Final = ("token", "token_retransmit", "hold", "consensus", "join", "merge")

_DETECTION_TIMEOUT: Final = 60.0
"""The measurement fails if either side detects nothing within this many seconds."""


def measure(plan: Plan, cuts: int, seed: int, progress: Callable[[], None]) -> Series:
    """Start a cluster and partition it `cuts` times, calling `progress` after each."""
    with (
        tempfile.TemporaryDirectory() as directory,
        cluster(plan.config, Path(directory)) as nodes,
        _real_time(),
    ):
        return trio.run(_measure, nodes, plan, cuts, random.Random(seed), progress)


async def _measure(
    nodes: Cluster, plan: Plan, cuts: int, rng: random.Random, progress: Callable[[], None]
) -> Series:
    results = []
    async with _observed(nodes, plan) as witnesses:
        for number in range(cuts):
            await _settled(nodes, witnesses)
            await trio.sleep(rng.uniform(0, 2))
            results.append(await _cut(nodes, witnesses, plan, plan.cut_off[number % len(plan.cut_off)]))
            nodes.heal()
            progress()
    return Series(plan.title, await _timeouts(nodes), tuple(results))


@contextlib.asynccontextmanager
async def _observed(nodes: Cluster, plan: Plan) -> AsyncIterator[list[Witness]]:
    async with contextlib.AsyncExitStack() as stack:
        for node in nodes:
            if plan.favored is not None:
                favored = node.nodeid == plan.favored
                await stack.enter_async_context(device(node, favored=favored, nodes=len(nodes.nodes)))
        yield [await stack.enter_async_context(witness(node)) for node in nodes]


async def _settled(nodes: Cluster, witnesses: Sequence[Witness]) -> None:
    """Wait until all nodes are in one quorate membership with all votes."""
    await nodes.until_agreed(within=_DETECTION_TIMEOUT)
    votes = len(nodes.nodes)
    if nodes[1].config.device is not None:
        votes += 1

    def settled() -> bool:
        return all(
            one.answers and one.answers[-1].quorate and one.answers[-1].total_votes == votes
            for one in witnesses
        )

    await eventually_async(settled, within=_DETECTION_TIMEOUT, otherwise=nodes.describe)


async def _cut(nodes: Cluster, witnesses: Sequence[Witness], plan: Plan, nodeid: int) -> Cut:
    for one in witnesses:
        one.clear()
    started_at = time.monotonic()
    if plan.deaf:
        nodes.switch.deafen(nodeid)
    else:
        nodes.switch.unplug(nodeid)
    cut = time.monotonic()
    if plan.paused:
        with nodes[nodeid].frozen():
            await trio.sleep(plan.paused)
    [isolated] = [one for one in witnesses if one.nodeid == nodeid]
    others = [one for one in witnesses if one.nodeid != nodeid]

    def noticed() -> bool:
        return _reports_not_quorate(isolated) and all(_has_excluded(one, nodeid) for one in others)

    await eventually_async(noticed, within=_DETECTION_TIMEOUT, otherwise=nodes.describe)
    votes_before = isolated.answers[0].total_votes
    first_reduced_answer = min(
        answer.at for one in others for answer in one.answers if answer.total_votes < votes_before
    )
    return Cut(
        node=nodeid,
        took=cut - started_at,
        others_announced=min(_exclusion_time(one, nodeid) for one in others) - cut,
        others_answered=first_reduced_answer - cut,
        announced=min(one.at for one in isolated.announcements if not one.quorate) - cut,
        last_quorate_answer=max(answer.at for answer in isolated.answers if answer.quorate) - cut,
    )


def _reports_not_quorate(isolated: Witness) -> bool:
    announced = any(not one.quorate for one in isolated.announcements)
    return announced and not isolated.answers[-1].quorate


def _has_excluded(one: Witness, nodeid: int) -> bool:
    announced = any(each.quorate and nodeid not in each.members for each in one.announcements)
    return announced and one.answers[-1].total_votes < one.answers[0].total_votes


def _exclusion_time(one: Witness, nodeid: int) -> float:
    return min(each.at for each in one.announcements if each.quorate and nodeid not in each.members)


async def _timeouts(nodes: Cluster) -> dict[str, int]:
    with nodes[1].namespace():
        handle = await Cmap.initialize()
    async with handle:
        return {name: int(await handle.get(f"runtime.config.totem.{name}")) for name in _TIMEOUTS}


@contextlib.contextmanager
def _real_time() -> Iterator[None]:
    """Run with the lowest real-time priority if permitted. Child processes do not inherit it."""
    before = os.sched_getscheduler(0), os.sched_getparam(0)
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(1))
    try:
        yield
    finally:
        os.sched_setscheduler(0, *before)
