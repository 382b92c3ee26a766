"""Tests how the simulator serves clients, over both transports. These tests don't need corosync."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest
import trio

from tests.daemon.events import delivered
from tests.support import both_transports
from votequorum_ipc import (
    BadHandle,
    Cmap,
    InfoFlags,
    InvalidParam,
    Library,
    MessageError,
    Node,
    NodelistNotification,
    NodeState,
    NotExist,
    QuorumNotification,
    RingId,
    TrackFlags,
    Votequorum,
)
from votequorum_ipc._handle import Handle
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster
from votequorum_ipc.types import TrackType, TransportName

pytestmark = both_transports


PAUSED = 2
"""The flow control level at which a client's requests wait (QB_IPCS_RATE_OFF_2)."""


def flow_control(handle: Handle[Any]) -> int:
    """Return the flow control level that the daemon has published to this client."""
    return handle.connection._transport.flow_control()


async def assert_raises(error: type[Exception], call: Any) -> None:
    with pytest.raises(error):
        await call


# --- votequorum ---


async def test_partition_delivers_events_immediately(cluster: SimulatedCluster) -> None:
    one, two = await cluster.connect(1), await cluster.connect(2)
    for vq in (one, two):
        await vq.trackstart(flags=TrackFlags.CHANGES_ONLY)
    cluster.partition({1}, {2, 3})
    nodelist, quorum = delivered(one)
    assert isinstance(nodelist, NodelistNotification)
    assert nodelist.members == (1,)
    assert quorum == QuorumNotification(
        0, False, (Node(2, NodeState.DEAD), Node(3, NodeState.DEAD), Node(1, NodeState.MEMBER))
    )
    nodelist, quorum = delivered(two)
    assert nodelist.members == (2, 3)
    assert quorum.quorate
    cluster.heal()
    assert [event.members for event in delivered(one) if isinstance(event, NodelistNotification)] == [
        (1, 2, 3)
    ]


# --- a quorum device ---


async def polled(vq: Votequorum, name: str = "D", cast_vote: bool = True) -> RingId:
    await vq.trackstart(flags=TrackFlags.CURRENT)
    nodelist, _ = delivered(vq)
    await vq.qdevice_poll(name, cast_vote, nodelist.ring_id)
    ring_id: RingId = nodelist.ring_id
    return ring_id


async def test_device_expires_when_polling_stops(pair: SimulatedCluster) -> None:
    vq = await pair.connect(1)
    await assert_raises(NotExist, vq.qdevice_unregister("D"))
    await vq.qdevice_register("D")
    ring_id = await polled(vq)
    info = await vq.getinfo()
    assert (info.total_votes, info.qdevice_name, info.qdevice_votes) == (3, "D", 1)
    await assert_raises(MessageError, vq.qdevice_poll("D", True, RingId(ring_id.nodeid, ring_id.seq + 1)))
    pair.advance(9.9)
    assert InfoFlags.QDEVICE_ALIVE in (await vq.getinfo()).flags
    pair.advance(0.2)
    assert InfoFlags.QDEVICE_ALIVE not in (await vq.getinfo()).flags
    await vq.qdevice_master_wins("D", True)
    await vq.qdevice_update("D", "E")
    await assert_raises(InvalidParam, vq.qdevice_unregister("D"))
    await vq.qdevice_unregister("E")
    assert (await vq.getinfo()).qdevice_name == ""


async def test_device_times_out_as_the_trio_clock_advances(
    pair: SimulatedCluster, autojump_clock: trio.testing.MockClock
) -> None:
    vq = await pair.connect(1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pair.keep_time)
        await trio.sleep(20)
        await vq.qdevice_register("D")
        await polled(vq)
        await trio.sleep(9)
        assert InfoFlags.QDEVICE_ALIVE in (await vq.getinfo()).flags
        await trio.sleep(2)
        assert InfoFlags.QDEVICE_ALIVE not in (await vq.getinfo()).flags
        nursery.cancel_scope.cancel()


async def test_only_votequorum_responds_while_syncing(pair: SimulatedCluster) -> None:
    vq, quorum = await pair.connect(1), await pair.connect_quorum(1)
    await vq.qdevice_register("D")
    await polled(vq)
    pair.kill(2)
    answers = []

    async def ask() -> None:
        answers.append(await quorum.getquorate())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        await trio.testing.wait_all_tasks_blocked()
        for _ in range(10):
            await vq.getinfo()
        assert answers == []
        assert (flow_control(quorum), flow_control(vq)) == (PAUSED, 0)
        await polled(vq)
    assert answers == [True]
    assert flow_control(quorum) == 0


# --- cmap ---


async def test_cmap_get_is_never_stale(cluster: SimulatedCluster) -> None:
    async with Cmap.initialize(address=cluster.address(1)) as cmap:
        for change, status in ((cluster.kill, "left"), (cluster.up, "joined")):
            change(3)
            for _ in range(2):
                assert await cmap.get("runtime.members.3.status") == status
        assert await cmap.get("runtime.members.3.join_count") == 2


async def test_cmap_rejects_unknown_track_flags(cluster: SimulatedCluster) -> None:
    async with Cmap.initialize(address=cluster.address(1)) as cmap:
        for flags in (16, 32 | TrackType.ADD, 1 << 30):
            await assert_raises(InvalidParam, cmap.track_add("totem.", TrackType(flags)))


@pytest.mark.parametrize("value", [1, 7])
async def test_cmap_key_can_cancel_wait_for_all(transport: TransportName, value: int) -> None:
    """Setting quorum.cancel_wait_for_all makes a waiting majority quorate."""
    from votequorum_ipc.ipc import connect
    from votequorum_ipc.wire import cmap as cmap_wire

    async with simulated_cluster(3, transport=transport, wait_for_all=True) as cluster:
        cluster.kill(1, 2, 3)
        cluster.up(1, 2)
        quorum = await cluster.connect_quorum(1)
        assert not await quorum.getquorate()
        order = cmap_wire.SET.encode(key_name="quorum.cancel_wait_for_all", type=2, value=bytes([value]))
        async with await connect("cmap", address=cluster.address(1)) as cmap:
            assert cmap_wire.SET_RESPONSE.decode(await cmap.request(order)).error == 1
        assert await quorum.getquorate()


# --- nodes that come and go ---


@pytest.mark.parametrize("end", ["kill", "leave"])
async def test_stopped_node_disconnects_its_clients(cluster: SimulatedCluster, end: str) -> None:
    vq = await cluster.connect(2)
    await vq.trackstart(flags=TrackFlags.CHANGES_ONLY)
    getattr(cluster, end)(2)
    await assert_raises(Library, vq.getinfo())
    await assert_raises(Library, vq.next_event())
    await assert_raises(Library, cluster.connect(2))
    assert (await (await cluster.connect(1)).getinfo(2)).node_state is NodeState.DEAD
    cluster.up(2)
    assert (await (await cluster.connect(2)).getinfo()).node_id == 2


async def test_pending_call_raises_if_node_is_killed(pair: SimulatedCluster) -> None:
    vq, quorum = await pair.connect(1), await pair.connect_quorum(1)
    await vq.qdevice_register("D")
    await polled(vq)
    pair.kill(2)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(assert_raises, Library, quorum.getquorate())
        await trio.testing.wait_all_tasks_blocked()
        pair.kill(1)


async def test_stopping_simulator_closes_its_clients(transport: TransportName) -> None:
    async with simulated_cluster(2, transport=transport) as cluster:
        vq = await cluster.connect(1)
    await assert_raises(BadHandle, vq.getinfo())


async def test_concurrent_clusters_are_independent(transport: TransportName) -> None:
    async with contextlib.AsyncExitStack() as stack:
        clusters = [
            await stack.enter_async_context(simulated_cluster(2 + number % 3, transport=transport))
            for number in range(10)
        ]
        handles = [await cluster.connect(2) for cluster in clusters]
        clusters[4].kill(1)
        votes = [(await vq.getinfo()).total_votes for vq in handles]
    assert votes == [2, 3, 4, 2, 2, 4, 2, 3, 4, 2]


async def test_user_exception_is_not_wrapped_in_a_group(transport: TransportName) -> None:
    with pytest.raises(ZeroDivisionError):
        async with simulated_cluster(2, transport=transport):
            raise ZeroDivisionError


async def test_total_votes_wrap_at_32_bits(cluster: SimulatedCluster) -> None:
    vq = await cluster.connect(1)
    for nodeid in (1, 2, 3):
        await vq.setvotes(nodeid, 0xFFFFFFFF)
    assert (await vq.getinfo()).total_votes == 3 * 0xFFFFFFFF & 0xFFFFFFFF
