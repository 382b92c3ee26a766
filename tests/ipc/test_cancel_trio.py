"""Cancel each call at each of its checkpoints, and check that nothing is lost and the connection works."""

from __future__ import annotations

import contextlib
import itertools
import math
import random
from collections.abc import AsyncIterator

import pytest
import trio
import trio.testing

import votequorum_ipc.daemon.services.cmap
from harness.waiting import eventually_async
from tests.conftest import AnyDaemon
from tests.ipc.cancellation import (
    CALLS,
    EVENT_READERS,
    MAX_CHECKPOINTS,
    Call,
    check_cancelled_connect,
)
from tests.support import assert_no_leaks, open_resources, wait_for_queued_events
from votequorum_ipc import (
    Cfg,
    Cmap,
    Cpg,
    CsError,
    DispatchFlags,
    ExpectedVotesNotification,
    NotExist,
    TrackFlags,
    Votequorum,
)
from votequorum_ipc.daemon import TransportName
from votequorum_ipc.daemon.server import TRANSPORTS
from votequorum_ipc.testing import simulated_cluster

pytestmark = pytest.mark.sweep


class CancelAt(trio.abc.Instrument):
    """Cancels a scope the nth time that a task is suspended. 0 means before the task starts."""

    def __init__(self, pause: int, scope: trio.CancelScope) -> None:
        self._left = pause
        self._scope = scope
        self._task = trio.lowlevel.current_task()
        if not pause:
            scope.cancel()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if task is self._task:
            self._left -= 1
            if self._left == 0:
                self._scope.cancel()


async def cancelled_at(pause: int, call: Call) -> bool:
    """Cancel a call at the given checkpoint, and return whether that took effect. Ignore `CsError`."""
    with trio.CancelScope() as scope:
        instrument = CancelAt(pause, scope)
        trio.lowlevel.add_instrument(instrument)
        try:
            with contextlib.suppress(CsError):
                await call()
        finally:
            trio.lowlevel.remove_instrument(instrument)
    return scope.cancelled_caught


async def cancel_at_each_checkpoint(call: Call, after: Call) -> list[int]:
    """Cancel the call at each of its checkpoints in turn, and call `after` each time.

    Return the checkpoints where the cancellation took effect. A checkpoint is shielded if the call's outcome
    is already known.
    """
    effective = []
    for pause in itertools.count():
        if await cancelled_at(pause, call):
            effective.append(pause)
        elif pause > MAX_CHECKPOINTS:
            return effective
        await after()
    raise AssertionError("unreachable")


@pytest.fixture
async def handle(any_daemon: AnyDaemon) -> AsyncIterator[Votequorum]:
    with assert_no_leaks():
        async with Votequorum.initialize() as handle:
            yield handle
    await eventually_async(lambda: not open_resources().files, otherwise="the daemon has removed its files")


@pytest.mark.parametrize("name", CALLS)
async def test_cancelled_call_keeps_connection_usable(handle: Votequorum, name: str) -> None:
    async def good() -> None:
        assert (await handle.getinfo(1)).node_id == 1
        with pytest.raises(NotExist, match="node 99"):
            await handle.getinfo(99)

    assert 0 in await cancel_at_each_checkpoint(lambda: CALLS[name](handle), good)


@pytest.mark.parametrize("name", CALLS)
async def test_call_to_frozen_daemon_is_cancellable(
    handle: Votequorum, any_daemon: AnyDaemon, name: str
) -> None:
    """The nursery cancels a call that blocks before it reaches the checkpoint."""
    effective = []

    async def call(pause: int) -> None:
        assert await cancelled_at(pause, lambda: CALLS[name](handle))
        effective.append(pause)

    for pause in range(5):
        with any_daemon.frozen():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(call, pause)
                await trio.testing.wait_all_tasks_blocked()
                assert pause in effective or pause > 1
                nursery.cancel_scope.cancel()
        assert (await handle.getinfo(1)).node_id == 1


@pytest.mark.parametrize("transport", TRANSPORTS)
async def test_cancelled_key_listing_frees_iterator(
    transport: TransportName, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(votequorum_ipc.daemon.services.cmap, "MAX_HANDLES", 1)
    async with (
        simulated_cluster(1, transport=transport) as cluster,
        Cmap.initialize(address=cluster.address(1)) as cmap,
    ):
        prefix = "runtime.votequorum.two"

        async def can_list_keys() -> None:
            assert await cmap.keys(prefix) == ["runtime.votequorum.two_node"]

        # We can cancel before the iteration starts, and before a read. There may be no other checkpoints,
        # because a fast daemon responds before we have to wait.
        assert len(await cancel_at_each_checkpoint(lambda: cmap.keys(prefix), can_list_keys)) >= 2


async def test_cancelled_connect_leaks_nothing(any_daemon: AnyDaemon) -> None:
    assert {0, 1} <= {*await check_cancelled_connect(cancel_at_each_checkpoint)}


@pytest.mark.parametrize("name", EVENT_READERS)
@pytest.mark.parametrize("here", [0, 1, 3])
async def test_cancelled_read_loses_no_events(name: str, here: int) -> None:
    """`here` events arrive before we start reading, and the rest arrive while we read."""
    taken: list[int] = []

    async def note(event: ExpectedVotesNotification) -> None:
        taken.append(event.expected_votes)
        await trio.lowlevel.cancel_shielded_checkpoint()

    async with simulated_cluster(1, expected_votes=1) as cluster:
        handle = await cluster.connect(1, expectedvotes_notify=note)
        other = await cluster.connect(1)
        await other.setvotes(1, 100)
        await handle.trackstart(flags=TrackFlags.CHANGES_ONLY)
        sent: list[int] = []

        async def send(count: int) -> None:
            for _ in range(count):
                sent.append(102 + len(sent) % 50)
                await other.setexpected(sent[-1])

        async def take(pause: int) -> None:
            with trio.CancelScope() as scope:
                instrument = CancelAt(pause, scope)
                trio.lowlevel.add_instrument(instrument)
                try:
                    event = await EVENT_READERS[name](handle)()
                except CsError:
                    pass
                else:
                    if event is not None:
                        taken.append(event.expected_votes)
                finally:
                    trio.lowlevel.remove_instrument(instrument)

        for pause in range(8):
            await send(here)
            await wait_for_queued_events(handle, len(sent) - len(taken))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(take, pause)
                await trio.testing.wait_all_tasks_blocked()
                await send(2)
                await trio.testing.wait_all_tasks_blocked()
                nursery.cancel_scope.cancel()
        while len(taken) < len(sent):
            await handle.dispatch(DispatchFlags.ONE)
        assert taken == sent
        assert (await handle.getinfo()).node_id == 1


async def test_calls_are_checkpoints(any_daemon: AnyDaemon) -> None:
    handle = await Votequorum.initialize()
    for call in (handle.getinfo, handle.trackstart, handle.next_event, handle.trackstop, handle.finalize):
        with trio.testing.assert_checkpoints():
            await call()


async def test_cancelling_does_not_affect_other_tasks(any_shm_daemon: AnyDaemon) -> None:
    chance = random.Random(21)
    answers = 0

    async def ask(handle: Votequorum, doomed: bool) -> None:
        nonlocal answers
        nodeid = 99 if doomed else 1
        for _ in range(100):
            with trio.move_on_after(chance.uniform(0, 0.002) if doomed else math.inf):
                try:
                    assert (await handle.getinfo(nodeid)).node_id == nodeid
                except NotExist:
                    assert doomed
                else:
                    assert not doomed
                    answers += 1

    async with Votequorum.initialize() as handle, trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(ask, handle, number % 2 == 0)
    assert answers == 1000


@pytest.mark.parametrize("client", [Votequorum, Cfg, Cpg])
async def test_cancelled_close_leaks_nothing(any_daemon, client):
    for pause in range(MAX_CHECKPOINTS):
        with assert_no_leaks():
            handle = await client.initialize()
            await cancelled_at(pause, handle.aclose)
            assert "closed" in repr(handle)


@pytest.mark.extended
async def test_cancelled_cfg_initialize_does_not_leak(any_daemon):
    """`Cfg.initialize` opens two connections."""

    async def connect():
        await (await Cfg.initialize()).aclose()

    for pause in range(2 * MAX_CHECKPOINTS):
        with assert_no_leaks():
            await cancelled_at(pause, connect)


async def test_cancelled_cmap_initialize_does_not_leak(any_shm_daemon):
    """`Cmap.initialize` makes two calls to select the statistics map."""

    async def connect():
        await (await Cmap.initialize(map="stats")).aclose()

    for pause in range(2 * MAX_CHECKPOINTS):
        with assert_no_leaks():
            await cancelled_at(pause, connect)
