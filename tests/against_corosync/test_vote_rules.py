"""The surprising rules of the votequorum specification hold for both corosync and the simulator."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable

import pytest
import trio

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.host import Host
from harness.waiting import DEADLINE
from tests.against_corosync.simulator import as_model, client_of, served
from tests.conftest import StartCluster
from votequorum_ipc import (
    ExpectedVotesNotification,
    InfoFlags,
    InvalidParam,
    NodeInfo,
    NodelistNotification,
    QuorumNotification,
    TrackFlags,
    Votequorum,
)
from votequorum_ipc.daemon import Simulation
from votequorum_ipc.wire.votequorum import SETVOTES

Running = tuple[Cluster | Simulation, list[Votequorum]]
Start = Callable[[Config], contextlib.AbstractAsyncContextManager[Running]]

TWO_NODES = (Node(1), Node(2))


@pytest.fixture(params=["simulator", "corosync"])
def start(request: pytest.FixtureRequest, host: Host, start_cluster: StartCluster) -> Start:
    """A context manager that starts a cluster, and yields it with a handle for each node."""

    @contextlib.asynccontextmanager
    async def running(config: Config) -> AsyncIterator[Running]:
        cluster: Cluster | Simulation
        async with contextlib.AsyncExitStack() as stack:
            if request.param == "corosync":
                cluster = start_cluster(config)
            else:
                cluster = await stack.enter_async_context(served(as_model(config), config.transport))
            handles = []
            for node in config.nodes:
                if isinstance(cluster, Cluster):
                    handle = await client_of(cluster[node.nodeid])
                else:
                    handle = await Votequorum.initialize(address=cluster.address(node.nodeid))
                handles.append(await stack.enter_async_context(handle))
            with trio.fail_after(DEADLINE):
                yield cluster, handles

    return running


async def info_when(vq: Votequorum, condition: Callable[[NodeInfo], bool]) -> NodeInfo:
    """Poll `getinfo` until its result meets the condition."""
    while not condition(info := await vq.getinfo()):
        await trio.sleep(0.01)
    return info


async def vote_with_master_wins(vq: Votequorum, *, vote: bool) -> None:
    await vq.trackstart(flags=TrackFlags.CURRENT)
    nodelist = await vq.next_event()
    assert isinstance(nodelist, NodelistNotification)
    await vq.qdevice_register("device")
    await deliver_multicasts(vq)
    await vq.qdevice_master_wins("device", True)
    await deliver_multicasts(vq)
    await vq.qdevice_poll("device", vote, nodelist.ring_id)
    await deliver_multicasts(vq)


async def deliver_multicasts(vq: Votequorum) -> None:
    """Wait until the node has received its own multicasts. They arrive in order, so a rename is a barrier."""
    for old, new in (("device", "barrier"), ("barrier", "device")):
        await vq.qdevice_update(old, new)
        while (await vq.getinfo()).qdevice_name != new:
            await trio.sleep(0.01)


async def test_setvotes_0_ends_quorum_everywhere(start: Start) -> None:
    """Node 0 is the device on every member, although this cluster has no device."""
    async with start(Config(nodes=TWO_NODES)) as (_, handles):
        await handles[0].connection.request(SETVOTES.encode(nodeid=0, votes=2))
        for vq in handles:
            info = await info_when(vq, lambda info: info.quorum == 3)
            assert (info.qdevice_votes, info.node_votes, info.quorate) == (2, 1, False)


async def test_two_node_limits_total_votes(start: Start) -> None:
    async with start(Config(quorum={"two_node": 1, "expected_votes": 2})) as (_, [vq]):
        await vq.setvotes(1, 3)
        with pytest.raises(InvalidParam):
            await vq.setvotes(1, 4)


async def test_setexpected_is_raised_by_device_votes(start: Start) -> None:
    async with start(Config(quorum={"expected_votes": 3}, device=Device(votes=1))) as (_, [vq]):
        await vq.trackstart(flags=TrackFlags.CHANGES_ONLY)
        await vq.setexpected(1)
        assert await vq.next_event() == ExpectedVotesNotification(0, 1)
        assert await vq.next_event() == ExpectedVotesNotification(0, 2)
        info = await vq.getinfo()
        assert (info.node_expected_votes, info.quorate) == (2, False)


async def test_wait_for_all_overrides_master_wins(start: Start) -> None:
    config = Config(quorum={"expected_votes": 9, "wait_for_all": 1}, device=Device(votes=1))
    async with start(config) as (_, [vq]):
        await vote_with_master_wins(vq, vote=True)
        info = await vq.getinfo()
        assert InfoFlags.QDEVICE_CAST_VOTE | InfoFlags.QDEVICE_MASTER_WINS in info.flags
        assert not info.quorate


async def test_master_wins_counts_vote_of_other_member(start: Start) -> None:
    config = Config(nodes=TWO_NODES, quorum={"expected_votes": 9}, device=Device(votes=1))
    async with start(config) as (_, [one, two]):
        await vote_with_master_wins(two, vote=False)
        assert not (await two.getinfo()).quorate
        await vote_with_master_wins(one, vote=True)
        info = await info_when(two, lambda info: info.quorate)
        assert InfoFlags.QDEVICE_CAST_VOTE not in info.flags


@pytest.mark.extended
async def test_expected_votes_are_adopted_without_event(start: Start) -> None:
    async with start(Config(nodes=(Node(1, votes=5), Node(2)))) as (cluster, [one, two]):
        cluster.partition([1], [2])
        await info_when(one, lambda info: info.total_votes == 5)
        await one.setexpected(9)
        await info_when(one, lambda info: info.quorum == 5)
        before = await info_when(two, lambda info: not info.quorate)
        await two.trackstart(flags=TrackFlags.CHANGES_ONLY)
        cluster.heal()
        async for event in two:
            assert not isinstance(event, ExpectedVotesNotification)
            if isinstance(event, QuorumNotification) and event.quorate:
                break
        after = await two.getinfo()
        assert (before.node_expected_votes, after.node_expected_votes) == (6, 9)
