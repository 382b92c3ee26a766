"""Checks that devices with an exclusive callback never let two partitions be quorate simultaneously.

We run a simulated cluster and real devices on one mock clock, and partition the network at random. Between
these changes, we advance the clock by random amounts, disconnect devices from their lease store, and make
their callbacks hang. After each step, all quorate nodes that have finished synchronizing must be in the same
partition.
"""

from __future__ import annotations

import contextlib
import json
import random
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from functools import partial

import pytest
import trio
import trio.testing

from votequorum_ipc.cluster import DeviceConfig
from votequorum_ipc.qdevice import Lease, Timeouts, Vote, run_qdevice
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster

from .support import yes

pytestmark = pytest.mark.usefixtures("without_logging")

STEP = 3.0
"""How far we can advance the clock in one step without making a device miss a poll, in seconds."""

WAITS: tuple[Callable[[random.Random], list[float]], ...] = (
    lambda _: [0.0],
    lambda chance: [chance.uniform(0, STEP)],
    lambda chance: [STEP, chance.uniform(0, STEP)],
    lambda _: [STEP] * 3,
    # Long enough for leases to expire.
    lambda _: [STEP] * (int((Timeouts().vote_life + 20) / STEP)),
)
"""Each function returns the clock steps to take between two network changes."""


class Store:
    """An in-memory lease store. It can be made to fail or hang for individual nodes."""

    def __init__(self) -> None:
        self.records: list[bytes] = []
        self.unreachable: set[int] = set()
        self.hanging: set[int] = set()

    def holders(self) -> set[int]:
        return {json.loads(record)["holder"] for record in self.records}

    def seen_by(self, node: int) -> StoreConnection:
        return StoreConnection(self, node)


class StoreConnection:
    """One node's connection to the `Store`."""

    def __init__(self, store: Store, node: int) -> None:
        self._store = store
        self._node = node

    async def _reach(self) -> list[bytes]:
        if self._node in self._store.hanging:
            await trio.sleep_forever()
        await trio.lowlevel.checkpoint()
        if self._node in self._store.unreachable:
            raise OSError("unreachable")
        return self._store.records

    async def read(self) -> tuple[int, bytes] | None:
        records = await self._reach()
        return (len(records), records[-1]) if records else None

    async def write(self, number: int, record: bytes) -> bool:
        records = await self._reach()
        if number != len(records) + 1:
            return False
        records.append(record)
        return True


class RandomWalk:
    """A cluster, its devices, and a source of randomness."""

    def __init__(
        self,
        cluster: SimulatedCluster,
        clock: trio.testing.MockClock,
        store: Store,
        seed: int,
    ) -> None:
        self.cluster = cluster
        self.nodes = cluster.config.nodeids
        self._clock = clock
        self._store = store
        self._random = random.Random(seed)
        self.decided = 0
        """How many times exactly one partition was quorate, and needed the device's vote to be so."""

    async def go(self, partitions: int, *, long: float) -> Sequence[tuple[int, ...]]:
        """Partition the network `partitions` times. `long` is the fraction of waits that are long.

        Return the first partitions that were quorate at the same time, or an empty list if there were none.
        """
        rest = (1 - long) / (len(WAITS) - 1)
        weights = [rest] * (len(WAITS) - 1) + [long]
        for _ in range(partitions):
            self._cut()
            self._trouble()
            [wait] = self._random.choices(WAITS, weights)
            for seconds in wait(self._random):
                await self._pass_time(seconds)
                quorate = self._quorate_parts()
                if len(quorate) > 1:
                    return quorate
                self.decided += len(quorate) == 1 and 2 * len(quorate[0]) <= len(self.nodes)
                if self._random.random() < 0.1:
                    self._trouble()
        return []

    def _cut(self) -> None:
        groups: list[set[int]] = [set(), set()]
        for node in self.nodes:
            self._random.choice(groups).add(node)
        self.cluster.partition(*(group for group in groups if group))

    def _trouble(self) -> None:
        for troubled in (self._store.unreachable, self._store.hanging):
            troubled.clear()
            troubled.update(node for node in self.nodes if self._random.random() < 0.15)

    async def _pass_time(self, seconds: float) -> None:
        self._clock.jump(seconds)
        self.cluster.advance(seconds)
        await trio.testing.wait_all_tasks_blocked()

    def _quorate_parts(self) -> list[tuple[int, ...]]:
        model = self.cluster.model

        def goes_on(node: int) -> bool:
            return model.node(node).quorate and not model.is_synchronising(node)

        return [part for part in model.partitions() if any(map(goes_on, part))]


@contextlib.asynccontextmanager
async def walk(
    nodes: int, votes: int, store: Store, vote: Callable[[int], Vote], seed: int = 7
) -> AsyncIterator[RandomWalk]:
    clock = trio.lowlevel.current_clock()
    assert isinstance(clock, trio.testing.MockClock)
    async with (
        simulated_cluster(nodes=nodes, device=DeviceConfig(votes=votes)) as cluster,
        trio.open_nursery() as nursery,
    ):
        for node in cluster.config.nodeids:
            run = partial(run_qdevice, "device", vote(node), address=cluster.address(node))
            await nursery.start(run)
        yield RandomWalk(cluster, clock, store, seed)
        nursery.cancel_scope.cancel()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("nodes", "votes", "partitions", "long"),
    [
        (2, 1, 80, 0.05),
        pytest.param(2, 1, 250, 0.05, marks=pytest.mark.thorough),
        pytest.param(4, 1, 40, 0.3, marks=pytest.mark.thorough),
        pytest.param(4, 3, 40, 0.3, marks=pytest.mark.thorough),
    ],
)
async def test_lease_prevents_split_brain(
    mock_clock: trio.testing.MockClock, nodes: int, votes: int, partitions: int, long: float
) -> None:
    store = Store()
    async with walk(nodes, votes, store, lambda node: Lease(store.seen_by(node))) as whole:
        assert await whole.go(partitions, long=long) == []
    # Check that the device's vote actually mattered, and that the lease changed hands.
    assert whole.decided > 20
    assert len(store.holders()) > 1


async def test_unconditional_vote_causes_split_brain(
    mock_clock: trio.testing.MockClock,
) -> None:
    async with walk(2, 1, Store(), lambda _: yes) as whole:
        assert await whole.go(20, long=0) == [(1,), (2,)]


@pytest.mark.extended
async def test_taking_over_the_lease_too_soon_causes_split_brain(
    mock_clock: trio.testing.MockClock,
) -> None:
    """A lease that does not wait for the previous holder's votes to expire is unsafe."""
    store = Store()

    def unsafe_vote(node: int) -> Vote:
        lease = Lease(store.seen_by(node), silence=1.0)
        return lambda view: lease(replace(view, vote_life=0.0))

    # This seed exposes the bug quickly under most task schedules.
    async with walk(2, 1, store, unsafe_vote, seed=11) as whole:
        assert await whole.go(1000, long=0.3) != []
