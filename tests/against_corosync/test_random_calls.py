"""The same random calls get the same responses and events from corosync and from the simulator.

A call only takes effect on the whole cluster shortly after its response. After each call, the test therefore
waits until the real nodes report the same state as the simulated nodes and have sent the same events. The
test fails if a difference persists.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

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
from votequorum_ipc.types import TransportName

pytestmark = pytest.mark.extended

Call = Callable[["NodeHandles"], Awaitable[Any]]
CallFactory = Callable[[random.Random], Call]

CALL_COUNT = 40
UNKNOWN_NODE = 9

DEVICE_NAMES = ("D", "E")
MOSTLY_FIRST_NAME = ("D", "D", "E")
"""Calls with the same device name must be likely, or most of them would fail."""

TRACK_FLAG_COMBINATIONS = 8

LONG_LIVED_DEVICE = Device(votes=1, timeout=600_000, sync_timeout=600_000)
"""A device that stays alive for the whole test: no virtual time passes here."""


@dataclass
class NodeHandles:
    """A node's two handles, and their events."""

    vq: Votequorum
    quorum: Quorum
    ring_id: RingId
    """The ring id never changes, because no nodes join or leave."""
    events: list[Any] = field(default_factory=list)

    @classmethod
    async def connect(cls, address: str | None = None) -> NodeHandles:
        async with Quorum.initialize(address=address) as quorum:
            await quorum.trackstart(flags=TrackFlags.CURRENT)
            event: Any = await quorum.next_event()
        vq = await Votequorum.initialize(address=address)
        return cls(vq, await Quorum.initialize(address=address), event.ring_id)

    def collect_events(self) -> None:
        """Record the events that have arrived, without ring sequences, which differ between clusters."""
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


# --- call factories: each chooses the arguments once, so that both clusters get the same call ---


def getinfo(rng: random.Random) -> Call:
    nodeid = rng.choice([0, 1, 2, 3, UNKNOWN_NODE])
    return lambda node: node.vq.getinfo(nodeid)


def setexpected(rng: random.Random) -> Call:
    votes = rng.randrange(0, 9)
    return lambda node: node.vq.setexpected(votes)


def setvotes(rng: random.Random) -> Call:
    nodeid = rng.choice([1, 1, 2, 3, UNKNOWN_NODE])
    votes = rng.randrange(0, 5)
    return lambda node: node.vq.setvotes(nodeid, votes)


def trackstart(rng: random.Random) -> Call:
    flags = TrackFlags(rng.randrange(TRACK_FLAG_COMBINATIONS))
    context = rng.randrange(1 << 64)
    return lambda node: node.vq.trackstart(context, flags)


def trackstop(rng: random.Random) -> Call:
    return lambda node: node.vq.trackstop()


def register(rng: random.Random) -> Call:
    name = rng.choice(MOSTLY_FIRST_NAME)
    return lambda node: node.vq.qdevice_register(name)


def unregister(rng: random.Random) -> Call:
    name = rng.choice(DEVICE_NAMES)
    return lambda node: node.vq.qdevice_unregister(name)


def update(rng: random.Random) -> Call:
    old_name = rng.choice(DEVICE_NAMES)
    new_name = rng.choice(DEVICE_NAMES)
    return lambda node: node.vq.qdevice_update(old_name, new_name)


def poll(rng: random.Random) -> Call:
    name = rng.choice(MOSTLY_FIRST_NAME)
    cast_vote = rng.random() < 0.7
    seq_offset = rng.choice([0, 0, 0, 1])  # Some polls are for the wrong ring.

    def call(node: NodeHandles) -> Awaitable[None]:
        ring_id = RingId(node.ring_id.nodeid, node.ring_id.seq + seq_offset)
        return node.vq.qdevice_poll(name, cast_vote, ring_id)

    return call


def master_wins(rng: random.Random) -> Call:
    name = rng.choice(MOSTLY_FIRST_NAME)
    allow = rng.random() < 0.5
    return lambda node: node.vq.qdevice_master_wins(name, allow)


def getquorate(rng: random.Random) -> Call:
    return lambda node: node.quorum.getquorate()


def quorum_trackstart(rng: random.Random) -> Call:
    flags = TrackFlags(rng.randrange(TRACK_FLAG_COMBINATIONS))
    return lambda node: node.quorum.trackstart(flags)


def quorum_trackstop(rng: random.Random) -> Call:
    return lambda node: node.quorum.trackstop()


VOTE_CALLS = [
    getinfo,
    setexpected,
    setexpected,
    setvotes,
    setvotes,
    trackstart,
    trackstop,
    getquorate,
    quorum_trackstart,
    quorum_trackstop,
]
DEVICE_CALLS = [*VOTE_CALLS, register, register, unregister, update, poll, poll, poll, master_wins]
"""The factories to choose from, without and with a quorum device. Repeated factories are more likely."""


class NodeState(NamedTuple):
    """Everything that we compare for one node."""

    infos: list[Any]
    """The outcome of `getinfo` for nodes 1 to 3."""
    quorate: bool
    events: list[Any]


async def node_states(nodes: list[NodeHandles]) -> list[NodeState]:
    """Return the state that each node reports, and the events that it has sent."""
    states = []
    for node in nodes:
        node.collect_events()
        infos = [await outcome(node.vq.getinfo(nodeid)) for nodeid in (1, 2, 3)]
        states.append(NodeState(infos, await node.quorum.getquorate(), node.events))
    return states


async def compare(
    real: list[NodeHandles], simulated: list[NodeHandles], factories: list[CallFactory], seed: int
) -> None:
    """Make the same random calls on both clusters, and compare the outcome and the state after each call."""
    rng = random.Random(seed)
    trace: list[str] = []
    for _ in range(CALL_COUNT):
        factory = rng.choice(factories)
        index = rng.randrange(len(simulated))
        call = factory(rng)
        expected = await outcome(call(simulated[index]))
        trace.append(f"{factory.__name__} on node {index + 1}: {expected}")
        assert await outcome(call(real[index])) == expected, trace
        expected = await node_states(simulated)
        with trio.move_on_after(DEADLINE):
            while await node_states(real) != expected:
                await trio.sleep(0.002)
        assert await node_states(real) == expected, trace


@contextlib.asynccontextmanager
async def closing_handles(*nodes: NodeHandles) -> AsyncIterator[None]:
    async with contextlib.AsyncExitStack() as stack:
        for node in nodes:
            await stack.enter_async_context(node.vq)
            await stack.enter_async_context(node.quorum)
        yield


CONFIGS = [
    (Config(), VOTE_CALLS),
    (Config(nodes=(Node(1, votes=2),), quorum={"expected_votes": 3, "wait_for_all": 1}), VOTE_CALLS),
    (Config(nodes=(Node(1), Node(2, address="127.0.0.2")), quorum={"two_node": 1}), VOTE_CALLS),
    (Config(nodes=(Node(1),), quorum={"auto_tie_breaker": 1, "wait_for_all": 1}), VOTE_CALLS),
    (Config(nodes=(Node(1), Node(2, address="127.0.0.2")), device=LONG_LIVED_DEVICE), DEVICE_CALLS),
    (Config(device=LONG_LIVED_DEVICE, quorum={"expected_votes": 3}), DEVICE_CALLS),
]


@pytest.mark.parametrize("seed", range(12))
async def test_single_simulated_node_matches_corosync(
    start_daemon: StartDaemon, host: Host, seed: int
) -> None:
    config, factories = CONFIGS[seed % len(CONFIGS)]
    transport: TransportName = "shm" if seed % 2 else "socket"
    daemon = start_daemon(config)
    async with served(as_model(config), transport, up=(1,)):
        simulated = await NodeHandles.connect()
        real = await connect_to(daemon)
        async with closing_handles(simulated, real):
            await compare([real], [simulated], factories, seed)


async def connect_to(daemon: Daemon) -> NodeHandles:
    with daemon.namespace():
        return await NodeHandles.connect()


@pytest.mark.parametrize("device", [None, LONG_LIVED_DEVICE], ids=["votes", "device"])
async def test_simulator_matches_real_3_node_cluster(
    start_cluster: StartCluster, host: Host, device: Device | None
) -> None:
    nodes = (Node(1), Node(2), Node(3, votes=2))
    # With plain UDP, the nodes may join one at a time, which changes their expected votes.
    cluster = start_cluster(FastHeartbeats(nodes=nodes, device=device, knet=True, totem=SLOW_TOTEM))
    async with served(as_model(cluster[1].config), "shm") as simulation:
        real = [await connect_to(daemon) for daemon in cluster]
        simulated = [await NodeHandles.connect(simulation.address(nodeid)) for nodeid in (1, 2, 3)]
        async with closing_handles(*simulated, *real):
            await compare(real, simulated, DEVICE_CALLS if device else VOTE_CALLS, seed=1)
