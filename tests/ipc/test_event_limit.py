"""Unread events are queued in order, up to a limit.

Beyond the limit, the connection is closed, but the queued events are still delivered.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from harness.config import MANY_VOTES
from harness.daemon import Daemon
from harness.waiting import eventually_async
from tests.support import assert_no_leaks, error_code_of
from votequorum_ipc import (
    CsErrorCode,
    ExpectedVotesNotification,
    NodelistNotification,
    QueueFull,
    QuorumNotification,
    TrackFlags,
    Votequorum,
)
from votequorum_ipc.daemon.server import TRANSPORTS
from votequorum_ipc.ipc import event_queue, exchange
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.types import TransportName

pytestmark = pytest.mark.sweep

CHANGES = 1000


def changes() -> Iterator[int]:
    """Expected votes, each different from the one before."""
    return (MANY_VOTES + 2 + number % 50 for number in range(CHANGES))


async def test_unread_events_are_kept_in_order(
    many_votes_daemon: Daemon,
) -> None:
    async with Votequorum.initialize() as handle:
        await handle.trackstart(7, TrackFlags.CHANGES_ONLY)
        for votes in changes():
            await handle.setexpected(votes)  # waiting fetches the events
        for votes in changes():
            assert await handle.next_event() == ExpectedVotesNotification(7, votes)


async def test_slow_reader_loses_no_events(
    many_votes_daemon: Daemon,
) -> None:
    """The daemon buffers the events until the client reads them."""
    async with Votequorum.initialize() as quiet, Votequorum.initialize() as busy:
        await quiet.trackstart(7, TrackFlags.CHANGES_ONLY)
        for votes in changes():
            await busy.setexpected(votes)
        for votes in changes():
            assert await quiet.next_event() == ExpectedVotesNotification(7, votes)


async def test_queued_events_precede_overflow_error(
    many_votes_daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exchange, "MAX_UNREAD_EVENT_BYTES", 50 * (40 + event_queue._OVERHEAD))
    with assert_no_leaks():
        async with Votequorum.initialize() as handle, Votequorum.initialize() as busy:
            await handle.trackstart(7, TrackFlags.CHANGES_ONLY)
            for votes in range(MANY_VOTES + 2, MANY_VOTES + 62):
                await busy.setexpected(votes)
            # The daemon releases a client that has given up, and stops trying to send.
            await eventually_async(lambda: full(handle), otherwise="the queue is full")
            await eventually_async(
                lambda: len(many_votes_daemon.connections()) == 1,
                otherwise="the daemon releases the connection",
            )
            kept = [await handle.next_event() for _ in range(51)]
            assert kept == [
                ExpectedVotesNotification(7, votes) for votes in range(MANY_VOTES + 2, MANY_VOTES + 53)
            ]
            for call in (handle.next_event, handle.getinfo):
                with pytest.raises(QueueFull, match="start tracking again"):
                    await call()
            assert (await busy.getinfo()).node_id == 1


def full(handle: Votequorum) -> bool:
    handle.connection.queued_events()
    return "lost" in repr(handle.connection)


@pytest.mark.parametrize("transport", TRANSPORTS)
async def test_full_queue_keeps_events_in_order(
    transport: TransportName, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(exchange, "MAX_UNREAD_EVENT_BYTES", 1 << 17)
    async with simulated_cluster(3, transport=transport) as cluster:
        handle = await cluster.connect(1)
        await handle.trackstart()
        while not full(handle):
            cluster.reform(1)
        kept = handle.connection.queued_events()
        assert kept > 1000  # two per change
        rings = []
        for number in range(kept):
            event = await handle.next_event()
            assert isinstance(event, QuorumNotification if number % 2 else NodelistNotification)
            if isinstance(event, NodelistNotification):
                rings.append(event.ring_id.seq)
        assert rings == sorted(set(rings))
        assert await error_code_of(handle.next_event()) == CsErrorCode.QUEUE_FULL
