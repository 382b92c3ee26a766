"""Leader elections. In a quorate partition, the member with the lowest node id leads."""

from __future__ import annotations

import contextlib

import trio

from votequorum_ipc import (
    CsError,
    Quorum,
    QuorumNodelistNotification,
    QuorumV1Notification,
    RingId,
    Votequorum,
    watch_quorum,
)

from .scenario import Instance


async def first_term_only(app: Instance) -> None:
    """A candidate waits for its predecessor to step down. Bug: it skips the wait if it has led before."""
    hold_off = 13
    has_led = False
    async with watch_quorum(app.address) as watcher:
        ring_id = None
        stable_since = trio.current_time()
        while True:
            view = await watcher.current()
            is_candidate = bool(view.quorate) and min(each.node_id for each in view.members) == app.node
            if not is_candidate or view.ring_id != ring_id:
                ring_id = view.ring_id
                stable_since = trio.current_time()
            if app.has_bug and has_led:
                app.is_active = is_candidate
            else:
                app.is_active = trio.current_time() - stable_since > hold_off
            has_led = has_led or app.is_active
            await trio.sleep(1)


async def stale_members(app: Instance) -> None:
    """Track the members by who joins and leaves. Bug: the old set survives a reconnect."""
    members: set[int] = set()
    while True:
        if not app.has_bug:
            members.clear()
        with contextlib.suppress(CsError):
            async with Quorum.initialize(address=app.address) as quorum:
                await quorum.trackstart()
                async for event in quorum:
                    if isinstance(event, QuorumNodelistNotification):
                        members.difference_update(event.left)
                        members.update(event.members)
                    else:
                        app.is_active = event.quorate and min(members) == app.node
        app.is_active = False
        await trio.sleep(1)


async def ring_order(app: Instance) -> None:
    """Ignore the events of older rings. Bug: ring ids are compared by their representative first."""
    while True:
        latest = RingId(0, 0)
        with contextlib.suppress(CsError):
            async with Quorum.initialize(address=app.address) as quorum:
                await quorum.trackstart()
                async for event in quorum:
                    if not isinstance(event, QuorumV1Notification):
                        continue
                    if app.has_bug:
                        is_outdated = tuple(event.ring_id) < tuple(latest)
                    else:
                        is_outdated = event.ring_id.seq < latest.seq
                    if not is_outdated:
                        latest = event.ring_id
                        app.is_active = event.quorate and min(event.members) == app.node
        app.is_active = False
        await trio.sleep(1)


async def half_is_enough(app: Instance) -> None:
    """Count the majority in the application. Bug: exactly half of the nodes count as a majority."""
    while True:
        with contextlib.suppress(CsError):
            async with Votequorum.initialize(address=app.address) as votequorum:
                nodes = (await votequorum.getinfo()).highest_expected
            majority = (nodes + 1) // 2 if app.has_bug else nodes // 2 + 1
            async with Quorum.initialize(address=app.address, model=0) as quorum:
                await quorum.trackstart()
                async for event in quorum:
                    app.is_active = len(event.members) >= majority and min(event.members) == app.node
        app.is_active = False
        await trio.sleep(1)
