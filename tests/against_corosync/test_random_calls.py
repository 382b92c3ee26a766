"""The same random calls get the same responses and events from corosync and from the simulator.

A call only takes effect on the whole cluster shortly after its response. After each call, the test therefore
waits until the real nodes report the same state as ours and have sent the same events. The test fails if a
difference persists.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, Literal

import pytest
import trio

from harness.config import SLOW_TOTEM, Config, Device, Node
from harness.daemon import Daemon
from harness.host import Host
from harness.waiting import DEADLINE
from tests.against_corosync.heartbeats import FastHeartbeats
from tests.against_corosync.simulator import as_model, served
from tests.conftest import StartCluster, StartDaemon
from tests.daemon.events import delivered
from votequorum_ipc import CsError, Quorum, RingId, TrackFlags, Votequorum

pytestmark = pytest.mark.extended

Transport = Literal["shm", "socket"]
Draw = random.Random
Call = Callable[["Subject"], Awaitable[Any]]

CALLS = 40
LONG_LIVED_DEVICE = Device(votes=1, timeout=600_000, sync_timeout=600_000)
"""A device that stays alive for the whole test: no virtual time passes here."""


@dataclass
class Subject:
    """A node's two handles, and their events."""

    vq: Votequorum
    quorum: Quorum
    ring_id: RingId
    """The ring id never changes, because no nodes join or leave."""
    events: list[Any] = field(default_factory=list)

    @classmethod
    async def of(cls, address: str | None = None) -> Subject:
        async with await Quorum.initialize(address=address) as quorum:
            await quorum.trackstart(flags=TrackFlags.CURRENT)
            event: Any = await quorum.next_event()
        vq = await Votequorum.initialize(address=address)
        return cls(vq, await Quorum.initialize(address=address), event.ring_id)

    def take(self) -> None:
        """Take the events that have arrived, without ring sequences, which differ between clusters."""
        for handle in (self.vq, self.quorum):
            for event in delivered(handle):
                self.events.append((type(handle).__name__, _without_sequence(event)))


def _without_sequence(event: Any) -> Any:
    text = repr(event)
    ring = getattr(event, "ring_id", None)
    return text.replace(f"seq={ring.seq}", "seq=...") if ring else text


async def outcome(call: Awaitable[Any]) -> Any:
    """The result of a call, or the code of its error."""
    try:
        return await call
    except CsError as error:
        return error.code


# --- calls ---


def getinfo(draw: Draw) -> Call:
    nodeid = draw.choice([0, 1, 2, 3, 9])
    return lambda on: on.vq.getinfo(nodeid)


def setexpected(draw: Draw) -> Call:
    votes = draw.randrange(0, 9)
    return lambda on: on.vq.setexpected(votes)


def setvotes(draw: Draw) -> Call:
    nodeid, votes = draw.choice([1, 1, 2, 3, 9]), draw.randrange(0, 5)
    return lambda on: on.vq.setvotes(nodeid, votes)


def trackstart(draw: Draw) -> Call:
    flags, context = TrackFlags(draw.randrange(0, 8)), draw.randrange(1 << 64)
    return lambda on: on.vq.trackstart(context, flags)


def trackstop(draw: Draw) -> Call:
    return lambda on: on.vq.trackstop()


def register(draw: Draw) -> Call:
    name = draw.choice("DDE")
    return lambda on: on.vq.qdevice_register(name)


def unregister(draw: Draw) -> Call:
    name = draw.choice("DE")
    return lambda on: on.vq.qdevice_unregister(name)


def update(draw: Draw) -> Call:
    names = draw.choice("DE"), draw.choice("DE")
    return lambda on: on.vq.qdevice_update(*names)


def poll(draw: Draw) -> Call:
    name, cast_vote, later = draw.choice("DDE"), draw.random() < 0.7, draw.choice([0, 0, 0, 1])

    return lambda on: on.vq.qdevice_poll(name, cast_vote, RingId(on.ring_id.nodeid, on.ring_id.seq + later))


def master_wins(draw: Draw) -> Call:
    name, allow = draw.choice("DDE"), draw.random() < 0.5
    return lambda on: on.vq.qdevice_master_wins(name, allow)


def getquorate(draw: Draw) -> Call:
    return lambda on: on.quorum.getquorate()


def quorum_trackstart(draw: Draw) -> Call:
    flags = TrackFlags(draw.randrange(0, 8))
    return lambda on: on.quorum.trackstart(flags)


def quorum_trackstop(draw: Draw) -> Call:
    return lambda on: on.quorum.trackstop()


VOTES = [
    getinfo, setexpected, setexpected, setvotes, setvotes, trackstart, trackstop,
    getquorate, quorum_trackstart, quorum_trackstop,
]  # fmt: skip
DEVICE = [*VOTES, register, register, unregister, update, poll, poll, poll, master_wins]


async def state(subjects: list[Subject]) -> Any:
    """The state that each node reports of every node, and the number of events sent."""
    for subject in subjects:
        subject.take()
    seen = [await outcome(subject.vq.getinfo(nodeid)) for subject in subjects for nodeid in (1, 2, 3)]
    return seen, [await subject.quorum.getquorate() for subject in subjects], [s.events for s in subjects]


async def compare(real: list[Subject], ours: list[Subject], kinds: list[Any], seed: int) -> None:
    draw = random.Random(seed)
    done: list[str] = []
    for _ in range(CALLS):
        kind, at = draw.choice(kinds), draw.randrange(len(ours))
        call = kind(draw)
        expected = await outcome(call(ours[at]))
        done.append(f"{kind.__name__} on node {at + 1}: {expected}")
        assert await outcome(call(real[at])) == expected, done
        expected = await state(ours)
        with trio.move_on_after(DEADLINE):
            while await state(real) != expected:
                await trio.sleep(0.002)
        assert await state(real) == expected, done


@contextlib.asynccontextmanager
async def handles(*subjects: Subject) -> AsyncIterator[None]:
    async with contextlib.AsyncExitStack() as stack:
        for subject in subjects:
            await stack.enter_async_context(subject.vq)
            await stack.enter_async_context(subject.quorum)
        yield


CONFIGS = [
    (Config(), VOTES),
    (Config(nodes=(Node(1, votes=2),), quorum={"expected_votes": 3, "wait_for_all": 1}), VOTES),
    (Config(nodes=(Node(1), Node(2, address="127.0.0.2")), quorum={"two_node": 1}), VOTES),
    (Config(nodes=(Node(1),), quorum={"auto_tie_breaker": 1, "wait_for_all": 1}), VOTES),
    (Config(nodes=(Node(1), Node(2, address="127.0.0.2")), device=LONG_LIVED_DEVICE), DEVICE),
    (Config(device=LONG_LIVED_DEVICE, quorum={"expected_votes": 3}), DEVICE),
]


@pytest.mark.parametrize("seed", range(12))
async def test_single_simulated_node_matches_corosync(
    start_daemon: StartDaemon, host: Host, seed: int
) -> None:
    config, kinds = CONFIGS[seed % len(CONFIGS)]
    transport: Transport = "shm" if seed % 2 else "socket"
    daemon = start_daemon(config)
    async with served(as_model(config), transport, up=(1,)):
        ours, real = await Subject.of(), await subject_of(daemon)
        async with handles(ours, real):
            await compare([real], [ours], kinds, seed)


async def subject_of(daemon: Daemon) -> Subject:
    with daemon.namespace():
        return await Subject.of()


@pytest.mark.parametrize("device", [None, LONG_LIVED_DEVICE], ids=["votes", "device"])
async def test_simulator_matches_real_3_node_cluster(
    start_cluster: StartCluster, host: Host, device: Device | None
) -> None:
    nodes = (Node(1), Node(2), Node(3, votes=2))
    # With plain UDP, the nodes may join one at a time, which changes their expected votes.
    real = start_cluster(FastHeartbeats(nodes=nodes, device=device, knet=True, totem=SLOW_TOTEM))
    async with served(as_model(real[1].config), "shm") as simulation:
        theirs = [await subject_of(node) for node in real]
        ours = [await Subject.of(simulation.address(nodeid)) for nodeid in (1, 2, 3)]
        async with handles(*ours, *theirs):
            await compare(theirs, ours, DEVICE if device else VOTES, seed=1)
