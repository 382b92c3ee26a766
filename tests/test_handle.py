"""Tests for `Handle`, the base class of the clients: closing, events, callbacks and errors."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import random
import select
import weakref
from collections.abc import AsyncIterator

import pytest
import trio

from harness.backends import TASKS, AsyncFixture, all_backends, fail_after, settled, task_group
from harness.config import MANY_VOTES
from harness.waiting import DEADLINE, eventually_async
from tests.conftest import AnyDaemon
from tests.daemon.routes import record_requests, respond_with
from tests.ipc.server_thread import response, threaded_server
from tests.support import both_transports, wait_for_queued_events
from votequorum_ipc import (
    BadHandle,
    Busy,
    Cfg,
    Cmap,
    Cpg,
    CsErrorCode,
    DispatchFlags,
    ExpectedVotesNotification,
    InvalidParam,
    MessageError,
    NodelistNotification,
    NotExist,
    Quorum,
    QuorumNotification,
    TrackFlags,
    TrackType,
    TryAgain,
    ValueType,
    Votequorum,
    blocking,
)
from votequorum_ipc._runtime.backend import checkpoint, current, move_on_after
from votequorum_ipc.daemon.service import status
from votequorum_ipc.daemon.services.cfg import CfgService
from votequorum_ipc.daemon.services.cmap import CmapService
from votequorum_ipc.daemon.services.cpg import CpgService
from votequorum_ipc.daemon.services.votequorum import VotequorumService
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.wire import cfg as cfg_wire
from votequorum_ipc.wire import cmap as cmap_wire
from votequorum_ipc.wire import cpg as cpg_wire
from votequorum_ipc.wire import votequorum as wire


@pytest.fixture
def dispatched():
    """The expected votes that the callback of `vq` has received."""
    return []


@pytest.fixture
async def vq(cluster, dispatched):
    """A handle on node 2 of three, which receives one event for each call of `setexpected`."""
    vq = await cluster.connect(2, expectedvotes_notify=lambda event: dispatched.append(event.expected_votes))
    await vq.trackstart(flags=TrackFlags.CHANGES_ONLY)
    return vq


# --- attributes and closing ---


@all_backends()
async def test_user_context_can_be_stored_on_handle(any_daemon: AnyDaemon) -> None:
    async with Votequorum.initialize() as handle:
        assert handle.context is None
        handle.context = marker = object()
        await handle.getinfo()
        assert handle.context is marker


async def test_connection_is_exposed(vq):
    assert vq.connection.server_pid == os.getpid()
    assert repr(vq) == f"<Votequorum on {vq.connection!r}>"


@pytest.mark.parametrize("method", ["finalize", "aclose"])
async def test_closing_ends_connection(vq, method):
    await getattr(vq, method)()
    assert "closed" in repr(vq.connection)
    with pytest.raises(BadHandle):
        await vq.getinfo()


async def test_second_finalize_raises_bad_handle(vq):
    await vq.finalize()
    with pytest.raises(BadHandle, match="already been finalized"):
        await vq.finalize()


async def test_finalize_makes_last_calls(cluster, monkeypatch):
    requests = record_requests(monkeypatch, CpgService, cpg_wire.FINALIZE)
    cpg = await Cpg.initialize(address=cluster.address(2))
    await cpg.finalize()
    assert len(requests) == 1


async def test_cancelled_finalize_ends_connection(cluster):
    """`Cpg` waits for the response to its last call, which a paused daemon never sends."""
    cpg = await Cpg.initialize(address=cluster.address(2))
    cluster.pause(2)
    async with task_group() as group:
        group.start(cpg.finalize)
        await settled()
        assert "open" in repr(cpg.connection)
        group.cancel()
    assert "closed" in repr(cpg.connection)


async def test_aclose_after_finalize_does_nothing(vq):
    await vq.finalize()
    await vq.aclose()
    assert "closed" in repr(vq.connection)


async def test_async_with_finalizes(vq):
    async with vq as entered:
        assert entered is vq
    with pytest.raises(BadHandle, match="already been finalized"):
        await vq.finalize()


async def test_async_with_propagates_exception(vq):
    with pytest.raises(LookupError):
        async with vq:
            raise LookupError
    assert "closed" in repr(vq.connection)


async def test_plain_with_is_rejected(vq):
    with pytest.raises(TypeError, match="async with"), vq:
        pass


# --- events ---


async def test_iteration_yields_events(vq):
    await vq.setexpected(4)
    await vq.setexpected(5)
    with fail_after(DEADLINE):
        assert (await anext(aiter(vq))).expected_votes == 4
        assert (await anext(vq.events())).expected_votes == 5


@pytest.mark.parametrize(
    ("client", "method"), [(Votequorum, "trackstart"), (Quorum, "trackstart"), (Cmap, "track_add")]
)
async def test_iteration_without_subscription_warns(cluster, client, method):
    async with client.initialize(address=cluster.address(2)) as handle:
        with pytest.warns(UserWarning, match=f"no events are sent before {method}"), move_on_after(0):
            await anext(handle.events())


async def test_next_event_waits(vq):
    with fail_after(DEADLINE):
        async with task_group() as group:
            group.start(vq.setexpected, 5)
            assert (await vq.next_event()).expected_votes == 5


async def test_next_event_nowait(vq):
    assert vq.next_event_nowait() is None
    await vq.setexpected(5)
    assert vq.next_event_nowait().expected_votes == 5
    assert vq.next_event_nowait() is None


async def test_finalize_discards_unread_events(vq):
    await vq.setexpected(5)
    await vq.finalize()
    with pytest.raises(BadHandle, match="was finalized"):
        vq.next_event_nowait()


@pytest.mark.parametrize(
    ("malformed", "reason"),
    [
        (response(1000), "1000 is not an event of this service"),
        (response(wire.NODELIST_NOTIFICATION.id), "nodelist_notification"),
    ],
    ids=["unknown_id", "truncated"],
)
async def test_malformed_event_is_skipped(cluster, monkeypatch, malformed, reason):
    valid = wire.EXPECTEDVOTES_NOTIFICATION.encode(context=7, expected_votes=5)
    success = wire.STATUS_RESPONSE.encode()
    respond_with(monkeypatch, VotequorumService, wire.TRACKSTART, success, events=[malformed, valid])
    vq = await cluster.connect(2)
    await vq.trackstart()
    with pytest.raises(MessageError, match=reason):
        vq.next_event_nowait()
    assert vq.next_event_nowait() == ExpectedVotesNotification(7, 5)


async def test_unrecognized_event_id_raises_message_error():
    with threaded_server("shm") as server:
        async with Votequorum.initialize(address=server.address) as vq:
            server.do(lambda: server.service.clients[0].notify(response(1000)))
            with pytest.raises(MessageError, match="1000 is not an event of this service"):
                await vq.next_event()


@pytest.mark.parametrize(
    ("flags", "expected"),
    [(DispatchFlags.ONE, [4]), (DispatchFlags.ALL, [4, 5]), (DispatchFlags.ONE_NONBLOCKING, [4])],
    ids=["one", "all", "one_nonblocking"],
)
async def test_dispatch_flags_limit_events(vq, dispatched, flags, expected):
    await vq.setexpected(4)
    await vq.setexpected(5)
    with fail_after(DEADLINE):
        await vq.dispatch(flags)
    assert dispatched == expected


async def test_dispatch_blocks_by_default(vq, dispatched):
    with fail_after(DEADLINE):
        async with task_group() as group:
            group.start(vq.dispatch)
            for expected_votes in (4, 5):
                await settled()
                await vq.setexpected(expected_votes)
            await eventually_async(lambda: dispatched == [4, 5])
            await vq.finalize()


async def test_dispatch_awaits_async_callback(cluster, dispatched):
    async def record(event):
        await checkpoint()
        dispatched.append(event.expected_votes)

    vq = await cluster.connect(2, expectedvotes_notify=record)
    await vq.trackstart(flags=TrackFlags.CHANGES_ONLY)
    await vq.setexpected(5)
    await vq.dispatch(DispatchFlags.ALL)
    assert dispatched == [5]


@all_backends()
async def test_callback_exception_propagates(
    any_daemon: AnyDaemon,
) -> None:
    """The exception reaches the caller of `dispatch`, and consumes only one event."""

    def fail(_: NodelistNotification) -> None:
        raise LookupError("from the callback")

    async with Votequorum.initialize(nodelist_notify=fail) as handle:
        await handle.trackstart()
        with pytest.raises(LookupError, match="from the callback"):
            await handle.dispatch(DispatchFlags.ALL)
        assert isinstance(await handle.next_event(), QuorumNotification)


@all_backends()
async def test_event_without_callback_is_dropped(any_daemon: AnyDaemon) -> None:
    """The dropped event still counts for `DispatchFlags.ONE`."""
    called: list[object] = []
    async with Votequorum.initialize(quorum_notify=called.append) as handle:
        await handle.trackstart()
        await handle.dispatch(DispatchFlags.ONE)
        assert called == []
        await handle.dispatch(DispatchFlags.ONE)
        assert [type(event) for event in called] == [QuorumNotification]


async def test_dispatch_returns_if_cluster_stops():
    with fail_after(DEADLINE):
        async with task_group() as group, simulated_cluster(1) as cluster:
            vq = await cluster.connect(1)
            group.start(vq.dispatch)
            await settled()
    assert "closed" in repr(vq)


async def test_fileno_signals_event(vq):
    fileno = vq.fileno()
    assert select.select([fileno], [], [], 0)[0] == []
    await vq.setexpected(5)
    assert select.select([fileno], [], [], 0)[0] == [fileno]


# --- calls ---


async def test_deferred_call_delays_later_request(cluster, monkeypatch):
    """The daemon responds to `try_shutdown` only after the tracker has replied."""

    async def try_shutdown():
        with pytest.raises(Busy):
            await cfg.try_shutdown()

    requests = record_requests(monkeypatch, CfgService, cfg_wire.LOCAL_GET)
    address = cluster.address(2)
    async with Cfg.initialize(address=address) as cfg, Cfg.initialize(address=address) as tracker:
        await tracker.trackstart()
        with fail_after(DEADLINE):
            async with task_group() as group:
                group.start(try_shutdown)
                await tracker.next_event()
                group.start(cfg.local_get)
                await settled()
                assert requests == []
                await tracker.replyto_shutdown(False)
    assert len(requests) == 1


async def test_batch_returns_results_and_errors(vq):
    third, unknown, first = await vq.getinfo_all([3, 9, 1])
    assert (third.node_id, first.node_id) == (3, 1)
    assert isinstance(unknown, NotExist)
    assert await vq.getinfo_all([]) == []


@pytest.mark.parametrize("count", [0, 1, 40])
async def test_daemon_iterator_is_read_and_deleted(cluster, monkeypatch, count):
    """40 items take more than one batch of requests."""
    deletions = record_requests(monkeypatch, CmapService, cmap_wire.ITER_FINALIZE)
    keys = [f"example.{number:02}" for number in range(count)]
    async with Cmap.initialize(address=cluster.address(2)) as cmap:
        for key in keys:
            await cmap.set(key, "x")
        assert await cmap.keys("example.") == keys
        await cmap.get("totem.version")  # `keys` doesn't wait for the response to its last request.
    assert len(deletions) == 1


async def test_endless_daemon_iterator_hits_limit(cluster, monkeypatch):
    monkeypatch.setattr("votequorum_ipc.cmap.MAX_LISTED_KEYS", 5)
    item = cmap_wire.ITER_NEXT_RESPONSE.encode(key_name="example.key", value_len=1, type=ValueType.UINT8)
    respond_with(monkeypatch, CmapService, cmap_wire.ITER_NEXT, item)
    async with Cmap.initialize(address=cluster.address(2)) as cmap:
        with fail_after(DEADLINE), pytest.raises(MessageError, match="more than 5 keys"):
            await cmap.keys()


async def test_cancelled_call_is_undone(cluster, monkeypatch):
    deletions = record_requests(monkeypatch, CmapService, cmap_wire.TRACK_DELETE)
    async with Cmap.initialize(address=cluster.address(2)) as cmap:
        cluster.pause(2)
        async with task_group() as group:
            group.start(cmap.track_add, "example.key", TrackType.ADD)
            await settled()
            group.cancel()
        cluster.resume(2)
        await cmap.get("totem.version")  # The response to `track_add` precedes this one.
        await cmap.get("totem.version")
    assert len(deletions) == 1


async def test_error_has_code_and_hint(vq):
    with pytest.raises(NotExist, match=r"^getinfo: unknown node 9; run ") as raised:
        await vq.getinfo(9)
    assert raised.value.code == CsErrorCode.NOT_EXIST


async def test_error_without_hint_names_code(cluster, vq):
    cluster.set_busy(2)
    with pytest.raises(TryAgain, match=r"^getinfo failed with TRY_AGAIN \(6\)$"):
        await vq.getinfo()


async def test_unknown_error_code_is_malformed(vq, monkeypatch):
    respond_with(monkeypatch, VotequorumService, wire.GETINFO, status(wire.GETINFO_RESPONSE, 999))
    with pytest.raises(MessageError, match="unknown cs_error_t failure code 999"):
        await vq.getinfo()


@both_transports
async def test_concurrent_tasks_can_share_a_client(cluster):
    vq = await cluster.connect(1)
    seen = []

    async def ask(nodeid: int) -> None:
        for _ in range(5):
            seen.append((nodeid, (await vq.getinfo(nodeid)).node_id))

    async with trio.open_nursery() as nursery:
        for number in range(100):
            nursery.start_soon(ask, 1 + number % 3)
    assert len(seen) == 500
    assert all(asked == answered for asked, answered in seen)


@both_transports
async def test_client_is_usable_after_cancellation(cluster):
    vq = await cluster.connect(1)
    rng = random.Random(1)

    async def ask(nodeid: int) -> None:
        with trio.CancelScope() as scope:
            scope.deadline = trio.current_time() + rng.random() / 1000
            assert (await vq.getinfo(nodeid)).node_id == nodeid

    for _ in range(10):
        async with trio.open_nursery() as nursery:
            for number in range(30):
                nursery.start_soon(ask, 1 + number % 3)
        assert (await vq.getinfo(2)).node_id == 2


# --- events on each backend, against the simulator and corosync ---


@pytest.fixture
def tracked(any_many_votes_daemon: AnyDaemon) -> AsyncFixture:
    """A handle that tracks changes only, and the arguments that its callbacks were called with."""
    return AsyncFixture(_tracked)


@contextlib.asynccontextmanager
async def _tracked() -> AsyncIterator[tuple[Votequorum, list[object]]]:
    called: list[object] = []

    async def expected_votes(event: ExpectedVotesNotification) -> None:
        await checkpoint()
        called.append(event)

    handle = await Votequorum.initialize(
        quorum_notify=called.append,
        nodelist_notify=called.append,
        expectedvotes_notify=expected_votes,
    )
    async with handle:
        await handle.trackstart(5, TrackFlags.CHANGES_ONLY)
        yield handle, called


async def change(handle: Votequorum, *numbers: int) -> None:
    """Trigger an event for each number, and wait until all of them have arrived, without consuming them."""
    before = handle.connection.queued_events()
    for number in numbers:
        await handle.setexpected(MANY_VOTES + number)
    await wait_for_queued_events(handle, before + len(numbers))


def votes(*numbers: int) -> list[object]:
    return [ExpectedVotesNotification(5, MANY_VOTES + number) for number in numbers]


@all_backends()
async def test_dispatch_all_does_not_block(
    tracked: tuple[Votequorum, list[object]],
) -> None:
    handle, called = tracked
    await handle.dispatch(DispatchFlags.ALL)
    assert called == []
    await change(handle, 2, 3, 4)
    await handle.dispatch(DispatchFlags.ALL)
    assert called == votes(2, 3, 4)


@all_backends(without={"blocking": TASKS})
async def test_dispatch_one_waits_for_one_event(tracked: tuple[Votequorum, list[object]]) -> None:
    handle, called = tracked
    async with task_group() as group:
        group.start(handle.dispatch, DispatchFlags.ONE)
        await settled()
        for number in (2, 3):
            await handle.setexpected(MANY_VOTES + number)
    assert called == votes(2)
    await handle.dispatch(DispatchFlags.ONE)
    assert called == votes(2, 3)


@all_backends()
async def test_nonblocking_dispatch_raises_if_no_event(
    tracked: tuple[Votequorum, list[object]],
) -> None:
    handle, called = tracked
    with pytest.raises(TryAgain, match="no event is pending"):
        await handle.dispatch(DispatchFlags.ONE_NONBLOCKING)
    await change(handle, 2, 3)
    await handle.dispatch(DispatchFlags.ONE_NONBLOCKING)
    assert called == votes(2)


@all_backends(without={"blocking": TASKS})
async def test_dispatch_blocking_runs_until_finalize(
    tracked: tuple[Votequorum, list[object]],
) -> None:
    handle, called = tracked
    async with task_group() as group:
        group.start(handle.dispatch, DispatchFlags.BLOCKING)
        for number in (2, 3, 4):
            await handle.setexpected(MANY_VOTES + number)
        await eventually_async(lambda: called == votes(2, 3, 4))
        await handle.finalize()


@all_backends()
async def test_dispatch_validates_integer_flags(tracked: tuple[Votequorum, list[object]]) -> None:
    handle, _ = tracked
    await handle.dispatch(2)  # type: ignore[arg-type]
    with pytest.raises(InvalidParam, match="DispatchFlags"):
        await handle.dispatch(5)  # type: ignore[arg-type]


@all_backends()
async def test_finalize_in_callback_raises_bad_handle(any_daemon: AnyDaemon) -> None:
    async def finalize(_: NodelistNotification) -> None:
        await handle.finalize()

    handle = await Votequorum.initialize(nodelist_notify=finalize)
    async with handle:
        await handle.trackstart()
        with pytest.raises(BadHandle, match="by a callback"):
            await handle.dispatch(DispatchFlags.ALL)


@all_backends(without={"blocking": TASKS})
async def test_events_are_yielded_in_order(tracked: tuple[Votequorum, list[object]]) -> None:
    handle, _ = tracked
    received: list[object] = []
    async with task_group() as group:

        async def consume() -> None:
            async for event in handle.events():
                received.append(event)
                if len(received) == 20:
                    return

        group.start(consume)
        for number in range(2, 22):
            await handle.setexpected(MANY_VOTES + number)
    assert received == votes(*range(2, 22))


@all_backends(without={"blocking": TASKS})
async def test_finalize_wakes_event_waiters(tracked: tuple[Votequorum, list[object]]) -> None:
    handle, _ = tracked
    ended: list[str] = []

    async def consume() -> None:
        with pytest.raises(BadHandle):
            await handle.next_event()
        ended.append("consumer")

    async with task_group() as group:
        for _ in range(3):
            group.start(consume)
        await settled()
        await handle.finalize()
    assert ended == ["consumer"] * 3


@all_backends(without={"blocking": TASKS})
async def test_each_event_reaches_one_consumer(tracked: tuple[Votequorum, list[object]]) -> None:
    handle, _ = tracked
    received: list[object] = []

    async def consume() -> None:
        for _ in range(5):
            received.append(await handle.next_event())

    async with task_group() as group:
        for _ in range(4):
            group.start(consume)
        await settled()
        for number in range(2, 22):
            await handle.setexpected(MANY_VOTES + number)
    assert sorted(received, key=repr) == sorted(votes(*range(2, 22)), key=repr)


@all_backends()
async def test_fileno_is_readable_while_events_remain(
    tracked: tuple[Votequorum, list[object]],
) -> None:
    handle, called = tracked
    poller = select.poll()
    poller.register(handle.fileno(), select.POLLIN)
    assert poller.poll(0) == []
    await change(handle, 2, 3)
    for _ in range(2):
        assert poller.poll(0) == [(handle.fileno(), select.POLLIN)]
        await current().wait_readable(handle)
        await handle.dispatch(DispatchFlags.ONE_NONBLOCKING)
    assert called == votes(2, 3)
    with pytest.raises(TryAgain):
        await handle.dispatch(DispatchFlags.ONE_NONBLOCKING)
    assert poller.poll(0) == []


@all_backends(without={"blocking": TASKS})
async def test_new_event_makes_fileno_readable(
    tracked: tuple[Votequorum, list[object]],
) -> None:
    """A task that is already waiting on the file descriptor is woken."""
    handle, called = tracked
    async with task_group() as group:

        async def serve() -> None:
            await current().wait_readable(handle)
            await handle.dispatch(DispatchFlags.ALL)

        group.start(serve)
        await settled()
        async with Votequorum.initialize() as other:
            await other.setexpected(MANY_VOTES + 2)
    assert called == votes(2)


@all_backends(without={"blocking": TASKS})
async def test_dispatch_returns_if_handle_is_finalized(any_shm_daemon):
    """`dispatch` returns normally if the handle is finalized at its first checkpoint."""

    async def dispatch():
        group.start(handle.finalize)
        results.append(await handle.dispatch())

    results = []
    handle = await Votequorum.initialize()
    async with task_group() as group:
        group.start(dispatch)
    assert results == [None]


@pytest.mark.parametrize(("method", "args"), [("dispatch", []), ("next_event", []), ("mcast", [b"late"])])
@all_backends()
async def test_retry_after_finalize_is_cancellable(any_shm_daemon, method, args):
    async with Cpg.initialize() as handle:
        await handle.join("group")
    call = getattr(handle, method)
    with pytest.raises(BadHandle):
        await call(*args)
    with move_on_after(0) as scope:
        for _ in range(100):
            with contextlib.suppress(BadHandle):
                await call(*args)
    assert scope.cancelled_caught


async def dispatch_past_task(start, released):
    """The first callback starts a task, which only the second event can release."""
    async with Votequorum.initialize(
        nodelist_notify=lambda event: start(released.wait), quorum_notify=lambda event: released.set()
    ) as handle:
        await handle.trackstart()
        with fail_after(DEADLINE):
            await handle.dispatch(DispatchFlags.ONE)
            assert not released.is_set()
            await handle.dispatch(DispatchFlags.ONE)
        assert released.is_set()


@all_backends(without={"blocking": TASKS, "trio": "start_soon returns None"}, uvloop=True)
async def test_dispatch_ignores_asyncio_task(any_shm_daemon):
    async with asyncio.TaskGroup() as group:
        await dispatch_past_task(lambda function: group.create_task(function()), asyncio.Event())


@pytest.mark.parametrize("client", ["async", "blocking"])
@all_backends(without={"blocking": TASKS, "trio": "a nursery holds its tasks"}, uvloop=True)
async def test_callback_task_is_kept_until_done(any_shm_daemon, client):
    """Nothing else refers to the task or to the event that it waits for, not even the handle."""
    tasks = weakref.WeakSet()

    def start_task(event):
        task = asyncio.create_task(asyncio.Event().wait())
        tasks.add(task)
        return task

    if client == "async":
        async with Votequorum.initialize(nodelist_notify=start_task) as handle:
            await handle.trackstart()
            await handle.dispatch(DispatchFlags.ONE)
    else:
        with blocking.Votequorum.initialize(nodelist_notify=start_task) as handle:
            handle.trackstart()
            handle.dispatch(DispatchFlags.ONE)
    del handle
    await settled()
    gc.collect()
    assert [task.cancel() for task in tasks] == [True]
    await settled()
    gc.collect()
    assert not tasks


@all_backends(without={"blocking": TASKS})
async def test_dispatch_ignores_anyio_task(any_shm_daemon):
    anyio = pytest.importorskip("anyio")
    async with anyio.create_task_group() as group:
        await dispatch_past_task(group.start_soon, anyio.Event())


async def fail():
    raise LookupError


@all_backends(without={"blocking": TASKS, "trio": "it has no futures"})
@pytest.mark.parametrize(
    "start",
    [
        lambda: asyncio.get_running_loop().run_in_executor(None, [].pop),
        lambda: asyncio.gather(fail()),
        lambda: asyncio.shield(fail()),
    ],
    ids=["executor", "gather", "shield"],
)
async def test_dispatch_awaits_future(any_shm_daemon, start):
    async with Votequorum.initialize(nodelist_notify=lambda event: start()) as handle:
        await handle.trackstart()
        with pytest.raises(LookupError):
            await handle.dispatch(DispatchFlags.ONE)


@all_backends()
async def test_closed_iterator_leaves_events(tracked):
    handle, _ = tracked
    await change(handle, 2, 3)
    async with contextlib.aclosing(handle.events()) as events:
        first = await anext(events)
    assert [first, await anext(handle.events())] == votes(2, 3)


@all_backends()
async def test_iterator_survives_aclose(tracked):
    """Helpers such as `asyncstdlib.islice` close any iterator that has `aclose`."""
    handle, _ = tracked
    await change(handle, 2)
    events = handle.events()
    await events.aclose()
    assert [await anext(events, None)] == votes(2)


async def test_cancelled_aclosing_keeps_event(any_shm_daemon):
    async def first_event():
        async with contextlib.aclosing(handle.events()) as events:
            event = await anext(events)
            scope.cancel()
            return event

    async with Votequorum.initialize() as handle:
        await handle.trackstart()
        with move_on_after(DEADLINE) as scope:
            assert isinstance(await first_event(), NodelistNotification)
        assert not scope.cancelled_caught
