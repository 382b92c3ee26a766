"""Records timestamped observations on each node.

Each node has up to three tasks: one receives quorum notifications, one polls votequorum's `getinfo`, and one
acts as the quorum device if the cluster has one. All nodes' tasks run in one process, so they read the same
`time.monotonic` clock.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

import trio

from harness.daemon import Daemon
from votequorum_ipc import InfoFlags, MessageError, NodelistNotification, Quorum, TryAgain, Votequorum
from votequorum_ipc.types import QuorumV1Notification, RingId

GETINFO_INTERVAL: Final = 0.01
"""Seconds between `getinfo` calls, which limits the precision of the results."""

DEVICE: Final = "favors-one-node"
_DEVICE_POLL_INTERVAL: Final = 2.0
"""Seconds between two polls by the device; corosync allows 10."""


@dataclass(frozen=True)
class Notification:
    """A quorum notification."""

    at: float
    quorate: bool
    members: tuple[int, ...]


@dataclass(frozen=True)
class Response:
    """A `getinfo` response, which the daemon generated between `sent_at` and `at`."""

    sent_at: float
    at: float
    quorate: bool
    total_votes: int


class Observer:
    """The observations on one node since the last `clear`."""

    def __init__(self, nodeid: int, quorum: Quorum, votequorum: Votequorum) -> None:
        self.nodeid = nodeid
        self.notifications: list[Notification] = []
        self.responses: list[Response] = []
        self._quorum = quorum
        self._votequorum = votequorum

    def clear(self) -> None:
        """Discard all observations except for the last response, with which later ones are compared.

        If this process stalls, the next response may already show the effect of a partition.
        """
        self.notifications.clear()
        del self.responses[:-1]

    async def listen(self) -> None:
        """Record notifications until cancelled."""
        await self._quorum.trackstart()
        async for event in self._quorum.events():
            if isinstance(event, QuorumV1Notification):
                self.notifications.append(Notification(time.monotonic(), event.quorate, event.members))

    async def poll(self) -> None:
        """Record `getinfo` responses until cancelled, ignoring `TryAgain`."""
        while True:
            sent_at = time.monotonic()
            with contextlib.suppress(TryAgain):
                info = await self._votequorum.getinfo()
                quorate = InfoFlags.QUORATE in info.flags
                self.responses.append(Response(sent_at, time.monotonic(), quorate, info.total_votes))
            await trio.sleep(GETINFO_INTERVAL)


@contextlib.asynccontextmanager
async def observe(daemon: Daemon) -> AsyncIterator[Observer]:
    """Observe a node for the duration of the block."""
    async with contextlib.AsyncExitStack() as stack:
        with daemon.namespace():
            quorum = await stack.enter_async_context(Quorum.initialize())
            votequorum = await stack.enter_async_context(Votequorum.initialize())
        observer = Observer(daemon.nodeid, quorum, votequorum)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(observer.listen)
            nursery.start_soon(observer.poll)
            yield observer
            nursery.cancel_scope.cancel()


@contextlib.asynccontextmanager
async def device(daemon: Daemon, *, favored: bool, nodes: int) -> AsyncIterator[None]:
    """Run a quorum device that votes if all nodes are present, or if its node is the favored one."""
    with daemon.namespace():
        handle = await Votequorum.initialize()
    async with handle, trio.open_nursery() as nursery:
        await handle.qdevice_register(DEVICE)
        await handle.trackstart()
        ring: list[NodelistNotification] = []

        async def poll() -> None:
            members, ring_id = ring[-1].members, ring[-1].ring_id
            await _poll(handle, cast_vote=favored or len(members) == nodes, ring_id=ring_id)

        async def track_membership() -> None:
            async for event in handle.events():
                if isinstance(event, NodelistNotification):
                    ring.append(event)
                    await poll()

        async def poll_periodically() -> None:
            while True:
                await trio.sleep(_DEVICE_POLL_INTERVAL)
                await poll()

        nursery.start_soon(track_membership)
        nursery.start_soon(poll_periodically)
        yield
        nursery.cancel_scope.cancel()


async def _poll(handle: Votequorum, *, cast_vote: bool, ring_id: RingId) -> None:
    # MessageError means that the ring ID is outdated. The notification with the new one will follow.
    with contextlib.suppress(MessageError, TryAgain):
        await handle.qdevice_poll(DEVICE, cast_vote, ring_id)
