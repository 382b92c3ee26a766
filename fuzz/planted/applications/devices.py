"""Quorum devices that vote for the partition that contains node 1."""

from __future__ import annotations

import contextlib

import trio

from votequorum_ipc import CsError, MessageError, NodelistNotification, RingId, TryAgain, Votequorum

from .scenario import Instance

_NAME = "prefer-node-1"
_POLL_INTERVAL = 2


async def _next_ring(votequorum: Votequorum) -> NodelistNotification:
    while True:
        event = await votequorum.next_event()
        if isinstance(event, NodelistNotification):
            return event


async def _poll(votequorum: Votequorum, vote: bool, ring_id: RingId) -> None:
    # MessageError means that a newer ring has formed, whose event follows.
    with contextlib.suppress(MessageError, TryAgain):
        await votequorum.qdevice_poll(_NAME, vote, ring_id)


async def registers_once(app: Instance) -> None:
    """Bug: the device doesn't register again with a restarted daemon."""
    has_registered = False
    while True:
        with contextlib.suppress(CsError):
            async with Votequorum.initialize(address=app.address) as votequorum:
                if not (app.has_bug and has_registered):
                    await votequorum.qdevice_register(_NAME)
                    has_registered = True
                await votequorum.trackstart()
                ring = await _next_ring(votequorum)
                while True:
                    await _poll(votequorum, 1 in ring.members, ring.ring_id)
                    with trio.move_on_after(_POLL_INTERVAL):
                        ring = await _next_ring(votequorum)
        await trio.sleep(1)


async def same_members(app: Instance) -> None:
    """Bug: a new ring with the same members is dropped as a duplicate."""
    while True:
        with contextlib.suppress(CsError):
            async with Votequorum.initialize(address=app.address) as votequorum:
                await votequorum.qdevice_register(_NAME)
                await votequorum.trackstart()
                ring = await _next_ring(votequorum)
                while True:
                    await _poll(votequorum, 1 in ring.members, ring.ring_id)
                    with trio.move_on_after(_POLL_INTERVAL):
                        new_ring = await _next_ring(votequorum)
                        if not app.has_bug or new_ring.members != ring.members:
                            ring = new_ring
        await trio.sleep(1)


async def same_size(app: Instance) -> None:
    """Decide only when the members change. Bug: only their number is compared."""
    while True:
        with contextlib.suppress(CsError):
            async with Votequorum.initialize(address=app.address) as votequorum:
                await votequorum.qdevice_register(_NAME)
                await votequorum.trackstart()
                ring = await _next_ring(votequorum)
                vote = 1 in ring.members
                while True:
                    await _poll(votequorum, vote, ring.ring_id)
                    previous = ring.members
                    with trio.move_on_after(_POLL_INTERVAL):
                        ring = await _next_ring(votequorum)
                    if app.has_bug:
                        has_changed = len(ring.members) != len(previous)
                    else:
                        has_changed = ring.members != previous
                    if has_changed:
                        vote = 1 in ring.members
        await trio.sleep(1)


async def suspicious_forever(app: Instance) -> None:
    """Withhold the vote after a slow poll. Bug: a prompt poll doesn't restore the vote."""
    while True:
        with contextlib.suppress(CsError):
            async with Votequorum.initialize(address=app.address) as votequorum:
                await votequorum.qdevice_register(_NAME)
                await votequorum.trackstart()
                ring = await _next_ring(votequorum)
                is_responsive = True
                while True:
                    start = trio.current_time()
                    await _poll(votequorum, is_responsive and 1 in ring.members, ring.ring_id)
                    if trio.current_time() - start > 5:
                        is_responsive = False
                    elif not app.has_bug:
                        is_responsive = True
                    with trio.move_on_after(_POLL_INTERVAL):
                        ring = await _next_ring(votequorum)
        await trio.sleep(1)
