"""Tests that corosync restores a vote that was cast while the token was lost, and what a device does.

The device runs on node 2, because an idle ring's token rests on node 1, which could still send with it.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from functools import partial

import pytest
import trio

from harness.config import Config, Device, Node
from harness.waiting import DEADLINE
from tests.qdevice.support import CAST, flush_totem_queue, watch
from votequorum_ipc import MessageError, NodelistNotification, QuorumNotification, Votequorum
from votequorum_ipc.qdevice import QuorumDevice

pytestmark = [pytest.mark.extended, pytest.mark.slow, pytest.mark.usefixtures("no_withdrawal_timeout")]

NEVER = 600
"""Seconds. A timeout or an interval that doesn't elapse during a test."""


def pair(sync_timeout=NEVER):
    device = Device(model="votequorum-ipc", timeout=NEVER * 1000, sync_timeout=sync_timeout * 1000)
    # The token timeout leaves time to vote before corosync notices the partition.
    return Config(nodes=(Node(1), Node(2)), device=device, totem={"token": 2000})


async def next_of(vq, event_type):
    while not isinstance(event := await vq.next_event(), event_type):
        pass
    return event


async def change_vote_without_token(cluster, vq, vote):
    """Register a device, isolate its node, and change the vote to `vote`. Return the new ring's id."""
    await vq.trackstart()
    poll = partial(vq.qdevice_poll, "device", ring_id=(await next_of(vq, NodelistNotification)).ring_id)
    await vq.qdevice_register("device")
    await poll(vote)
    cluster.isolate(2)
    await poll(not vote)
    await poll(vote)
    return (await next_of(vq, NodelistNotification)).ring_id


@pytest.mark.parametrize("old_vote", [True, False])
async def test_corosync_restores_old_vote(start_cluster, old_vote):
    cluster = start_cluster(pair())
    with cluster[2].namespace():
        vq = await Votequorum.initialize()
    async with vq:
        with trio.fail_after(DEADLINE):
            ring_id = await change_vote_without_token(cluster, vq, old_vote)
            await vq.qdevice_poll("device", not old_vote, ring_id)
            assert (await next_of(vq, QuorumNotification)).quorate is not old_vote
            assert (await next_of(vq, QuorumNotification)).quorate is old_vote
        assert (CAST in (await vq.getinfo()).flags) is old_vote


async def test_corosync_restores_yes_of_dead_device(start_cluster):
    cluster = start_cluster(pair(sync_timeout=1))
    with cluster[2].namespace():
        vq = await Votequorum.initialize()
    async with vq:
        with trio.fail_after(DEADLINE):
            await change_vote_without_token(cluster, vq, True)
            assert not (await next_of(vq, QuorumNotification)).quorate
            assert (await next_of(vq, QuorumNotification)).quorate


async def interrupt_sync(cluster, vq):
    """Isolate node 1 while a synchronization waits for its silent device. Return the broken ring's id."""
    with cluster[1].namespace():
        async with QuorumDevice("device", leave_registered=True) as silent:
            await silent.cast(False)
    await vq.trackstart()
    everyone = (await next_of(vq, NodelistNotification)).members
    cluster.isolate(1)
    await next_of(vq, NodelistNotification)
    cluster.heal()
    while (merge := await next_of(vq, NodelistNotification)).members != everyone:
        pass
    cluster.isolate(1)
    return merge.ring_id


@pytest.mark.parametrize("old_vote", [True, False])
async def test_vote_during_sync_is_not_restored(start_cluster, old_vote):
    """`TokenGate` relies on this, because it can't probe during a synchronization."""
    cluster = start_cluster(pair())
    with cluster[2].namespace():
        async with Votequorum.initialize() as vq:
            with trio.fail_after(DEADLINE):
                await vq.qdevice_register("device")
                ring_id = await interrupt_sync(cluster, vq)
                await vq.qdevice_poll("device", not old_vote, ring_id)
                await vq.qdevice_poll("device", old_vote, ring_id)
                split = await next_of(vq, NodelistNotification)
                await vq.qdevice_poll("device", not old_vote, split.ring_id)
                await flush_totem_queue()
            assert (CAST in (await vq.getinfo()).flags) is not old_vote


async def test_change_during_sync_is_kept(start_cluster):
    cluster = start_cluster(replace(pair(), nodes=(Node(1), Node(2), Node(3))))
    with cluster[3].namespace():
        async with Votequorum.initialize() as vq:
            with trio.fail_after(DEADLINE):
                await interrupt_sync(cluster, vq)
                await vq.setvotes(2, 2)
                await flush_totem_queue()
            assert (await vq.getinfo(2)).node_votes == 2


@pytest.mark.parametrize("old_vote", [True, False])
async def test_device_corrects_old_vote(start_cluster, old_vote):
    cluster = start_cluster(pair())

    async def keep_voting(device):
        while True:
            view = await device.next_view(NEVER)
            await device.cast(not old_vote, view)

    with cluster[2].namespace():
        async with QuorumDevice("device") as device, watch(cluster[2]) as (node,):
            view = await device.next_view()
            await device.cast(old_vote, view)
            cluster.isolate(2)
            async with Votequorum.initialize() as vq:  # `cast` would hold back the yes.
                await vq.qdevice_poll("device", not old_vote, view.ring_id)
                await vq.qdevice_poll("device", old_vote, view.ring_id)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(keep_voting, device)
                decisions = [await node.settled(2) for _ in range(3)]
                nursery.cancel_scope.cancel()
    assert decisions == [not old_vote, old_vote, not old_vote]


async def test_killed_device_leaves_no_yes(start_cluster):
    cluster = start_cluster(pair(sync_timeout=1))
    with cluster[2].namespace():
        async with watch(cluster[2]) as (node,):
            async with QuorumDevice("device", leave_registered=True) as device:
                await device.cast(False)
                cluster.isolate(2)
                with contextlib.suppress(MessageError):  # On a busy machine, the new ring may have formed.
                    await device.cast(True)
            assert not await node.settled(2)
            await flush_totem_queue()
            assert not await node.quorate()


async def test_held_token_admits_no_yes(start_cluster):
    """Node 1 holds the token when node 3 fails, and can still pass it to node 2."""
    totem = {"token": 10_000, "token_retransmit": 2400, "hold": 2000}
    cluster = start_cluster(replace(pair(), nodes=(Node(1), Node(2), Node(3)), totem=totem))
    with cluster[2].namespace():
        async with QuorumDevice("device") as device, Votequorum.initialize() as vq:
            await device.cast(False)
            await flush_totem_queue()
            await trio.sleep(0.5)  # The ring becomes idle.
            cluster.isolate(3)
            await device.cast(True)
            assert CAST not in (await vq.getinfo()).flags


async def test_successor_votes_for_waiting_ring(start_cluster):
    """The successor has not seen the ring form, but corosync refuses its probe."""
    cluster = start_cluster(pair())
    with cluster[2].namespace():
        async with watch(cluster[2]) as (node,):
            async with QuorumDevice("device", leave_registered=True) as predecessor:
                await predecessor.cast(False)
                await flush_totem_queue()
                cluster.isolate(2)
                with trio.fail_after(DEADLINE):
                    await predecessor.changed()
            async with QuorumDevice("device") as successor:
                await successor.cast(True)
                assert await node.settled(2)
