"""Tests for the low-level libqb client, against corosync and the simulator."""

from __future__ import annotations

import contextlib
import math
import struct
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
import trio.testing

from harness.backends import TASKS, AsyncFixture, all_backends, settled, task_group
from harness.daemon import Daemon
from harness.waiting import eventually_async
from tests.conftest import AnyDaemon
from tests.ipc.support import GETINFO, GETINFO_SIZE, set_flow_control
from tests.support import assert_no_leaks, open_resources
from votequorum_ipc import DispatchFlags, NodelistNotification, QuorumNotification, TrackFlags
from votequorum_ipc._runtime.backend import move_on_after
from votequorum_ipc.errors import CsErrorCode, InvalidParam, Library, TooBig, TryAgain
from votequorum_ipc.ipc import Connection, connect
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.wire import quorum, reply_error, votequorum
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CONTROL_BLOCK, RING_HEADER


@contextlib.asynccontextmanager
async def _connection() -> AsyncIterator[Connection]:
    async with await connect("votequorum") as connection:
        yield connection


@pytest.fixture
def connection(every_daemon: AnyDaemon) -> AsyncFixture:
    """A connection to the votequorum service, over each transport in turn."""
    return AsyncFixture(_connection)


@all_backends()
async def test_every_service_answers_a_raw_request(every_daemon: AnyDaemon) -> None:
    for service in ("votequorum", "quorum", "cmap", "cfg", "cpg"):
        async with await connect(service) as connection:
            assert connection.server_pid == every_daemon.pid
            assert connection.transport == every_daemon.config.transport
            assert connection.max_msg_size == 8192
            answer = await connection.request(struct.pack("=i4xi4x", 1000, 16))
            assert reply_error(answer) == CsErrorCode.INVALID_PARAM


@all_backends()
async def test_client_can_request_a_large_max_msg_size(every_daemon: AnyDaemon) -> None:
    async with await connect("quorum", max_msg_size=1 << 20) as connection:
        assert connection.max_msg_size == 1 << 20
        answer = await connection.request(quorum.GETQUORATE.encode())
        assert quorum.GETQUORATE_RESPONSE.decode(answer).quorate == 1


@pytest.mark.parametrize("size", [0, -1, 1 << 32])
@all_backends()
async def test_invalid_max_msg_size_is_rejected(size: int, unused_address: str) -> None:
    with pytest.raises(InvalidParam, match="max_msg_size"):
        await connect("quorum", max_msg_size=size, address=unused_address)


@all_backends()
async def test_oversized_request_raises_too_big(connection: Connection) -> None:
    with pytest.raises(TooBig, match="8193 bytes"):
        await connection.request(bytes(8193))
    assert len(await connection.request(GETINFO)) == GETINFO_SIZE


@all_backends(without={"blocking": TASKS})
async def test_pipelining_loses_no_responses(connection: Connection, every_daemon: AnyDaemon) -> None:
    # If there is no space for a response, corosync drops it, and the caller would wait forever.
    answers: list[int] = []

    async def ask(response_size: int | None) -> None:
        answers.append(len(await connection.request(GETINFO, response_size=response_size)))

    for response_size in (GETINFO_SIZE, None):
        async with task_group() as group:
            with every_daemon.frozen():
                for _ in range(300):
                    group.start(ask, response_size)
                await settled()
    assert answers == [GETINFO_SIZE] * 600


@all_backends(without={"blocking": TASKS})
async def test_concurrent_requests_get_own_responses(connection: Connection) -> None:
    unknown = votequorum.GETINFO.encode(nodeid=99)
    wrong: list[int] = []

    async def ask(number: int) -> None:
        message, error = ((GETINFO, CsErrorCode.OK), (unknown, CsErrorCode.NOT_EXIST))[number % 2]
        for _ in range(50):
            answer = await connection.request(message, response_size=GETINFO_SIZE)
            if reply_error(answer) != error:
                wrong.append(number)

    async with task_group() as group:
        for number in range(40):
            group.start(ask, number)
    assert wrong == []


@all_backends(without={"blocking": TASKS})
async def test_delayed_response_reaches_right_caller(
    connection: Connection,
) -> None:
    register = votequorum.QDEVICE_REGISTER.encode(name="device")
    unregister = votequorum.QDEVICE_UNREGISTER.encode(name="device")
    sizes: dict[str, set[int]] = {"register": set(), "getinfo": set()}

    async def ask(kind: str, message: bytes, deferred: bool) -> None:
        answer = await connection.request(message, response_size=GETINFO_SIZE, deferred=deferred)
        assert reply_error(answer) == CsErrorCode.OK
        sizes[kind].add(len(answer))

    for _ in range(20):
        async with task_group() as group:
            group.start(ask, "getinfo", GETINFO, False)
            group.start(ask, "register", register, True)
            for _ in range(5):
                group.start(ask, "getinfo", GETINFO, False)
        await connection.request(unregister)
    assert sizes == {"register": {24}, "getinfo": {GETINFO_SIZE}}


@all_backends()
async def test_qdevice_registration_can_be_cancelled(connection: Connection, every_daemon: AnyDaemon) -> None:
    """The connection remains usable afterwards."""
    register = votequorum.QDEVICE_REGISTER.encode(name="device")
    for is_frozen in [True, False] * 10:
        # A running daemon may or may not respond in time.
        with every_daemon.frozen() if is_frozen else contextlib.nullcontext(), move_on_after(0.0001) as scope:
            await connection.request(register, deferred=True)
        assert scope.cancelled_caught or not is_frozen
        assert len(await connection.request(GETINFO)) == GETINFO_SIZE
        await connection.request(votequorum.QDEVICE_UNREGISTER.encode(name="device"))


@all_backends()
async def test_flow_control_level_1_raises_try_again(connection: Connection, every_daemon: AnyDaemon) -> None:
    set_flow_control(every_daemon, 1)
    with pytest.raises(TryAgain, match="flow control"):
        await connection.request(GETINFO)
    for level in (2, 0):
        set_flow_control(every_daemon, level)
        assert len(await connection.request(GETINFO)) == GETINFO_SIZE


@pytest.mark.parametrize("noise", [1, 3, 4, 128, -1])
@all_backends()
async def test_requests_succeed_despite_corrupt_control_file(socket_daemon: Daemon, noise: int) -> None:
    # A semaphore operation on the request counter would misread the words next to it. It would treat the flow
    # control level as the number of waiters, and the response counter could make it hang or abort.
    async with await connect("votequorum") as connection:
        [directory] = socket_daemon.connections()
        block = {"sent": 0, "flow_control": 2}
        others = {"sent": noise, "flow_control": noise}
        raw = CONTROL_BLOCK.build({"request": block, "response": others, "event": others})
        (directory / "qb-control-votequorum").write_bytes(raw)
        for _ in range(20):
            assert len(await connection.request(GETINFO)) == GETINFO_SIZE


@all_backends()
async def test_ipc_queues_are_empty_after_reading_all(any_daemon: AnyDaemon) -> None:
    """The simulator doesn't count the datagrams that it sends, so it only takes part with shared memory."""
    async with await connect("votequorum") as connection:
        start = votequorum.TRACKSTART.encode(context=1, track_flags=1)
        for _ in range(300):
            await connection.request(start)
            for _ in range(2):
                await connection.next_event()
        [directory] = any_daemon.connections()
        if any_daemon.config.transport == "socket":
            control = directory / "qb-control-votequorum"
            # The daemon counts a response after sending it, so the count may briefly be -1.
            await eventually_async(lambda: CONTROL_BLOCK.parse(control.read_bytes()).response.sent == 0)
            block = CONTROL_BLOCK.parse(control.read_bytes())
            assert [block.request.sent, block.request.flow_control, block.event.sent] == [0, 0, 0]
        else:
            for ring in ("request", "response", "event"):
                header = RING_HEADER.parse((directory / f"qb-{ring}-votequorum-header").read_bytes())
                assert int.from_bytes(header.posted_sem[:4], "little") == 0


@all_backends(without=dict.fromkeys(["asyncio", "blocking"], "trio counts its tasks' steps"))
async def test_idle_wait_uses_no_thread_or_timer(every_daemon: AnyDaemon, connection: Connection) -> None:
    threads = {path.name for path in Path("/proc/self/task").iterdir()}
    ticks = []

    class Count(trio.abc.Instrument):
        def before_task_step(self, task: trio.lowlevel.Task) -> None:
            ticks.append(task.name)

    async with await connect("votequorum") as busy, trio.open_nursery() as nursery:
        nursery.start_soon(connection.next_event)
        await trio.testing.wait_all_tasks_blocked()
        # No timer is pending.
        assert trio.lowlevel.current_statistics().seconds_to_next_deadline == math.inf
        instrument = Count()
        trio.lowlevel.add_instrument(instrument)
        # No task runs while other clients use the same daemon.
        for _ in range(100):
            await busy.request(GETINFO, response_size=GETINFO_SIZE)
        trio.lowlevel.remove_instrument(instrument)
        nursery.cancel_scope.cancel()
    assert ticks
    assert [name for name in ticks if "next_event" in name] == []
    # An idle trio worker thread from an earlier test may have exited.
    assert {path.name for path in Path("/proc/self/task").iterdir()} <= threads


@pytest.mark.extended
@all_backends()
async def test_many_connections_leak_nothing(every_daemon: AnyDaemon) -> None:
    with assert_no_leaks():
        for _ in range(10):
            connections = [await connect("quorum") for _ in range(10)]
            for connection in connections:
                await connection.request(quorum.GETQUORATE.encode())
                await connection.aclose()
    await eventually_async(lambda: every_daemon.connections() == [])
    assert not open_resources().files


@all_backends()
async def test_request_raises_if_ring_buffer_is_closed(
    any_shm_daemon: AnyDaemon,
) -> None:
    async with await connect("votequorum") as connection:
        [directory] = any_shm_daemon.connections()
        with (directory / "qb-request-votequorum-header").open("r+b") as header:
            header.seek(offset_of(RING_HEADER, "ref_count"))
            header.write(struct.pack("=i", 1))
        with pytest.raises(Library, match="closed the connection"):
            await connection.request(GETINFO)


async def test_cancelled_waiter_loses_no_event() -> None:
    """Another task receives the event after the waiter is cancelled, but before the waiter runs."""
    async with simulated_cluster(nodes=2) as cluster:
        handle = await cluster.connect(1)
        connection = handle.connection
        await handle.trackstart(flags=TrackFlags.CHANGES_ONLY)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(connection.next_event)
            await trio.testing.wait_all_tasks_blocked()
            cluster.partition({1}, {2})
            nursery.cancel_scope.cancel()
            assert connection.queued_events() == 2
        assert connection.queued_events() == 2
        assert isinstance(await handle.next_event(), NodelistNotification)
        assert isinstance(await handle.next_event(), QuorumNotification)


async def test_cancelled_dispatch_consumes_no_event() -> None:
    async with simulated_cluster(nodes=2) as cluster:
        handle = await cluster.connect(1)
        await handle.trackstart(flags=TrackFlags.CHANGES_ONLY)
        cluster.partition({1}, {2})
        assert handle.connection.queued_events() == 2
        with trio.CancelScope() as scope:
            scope.cancel()
            await handle.dispatch(DispatchFlags.ALL)
        assert handle.connection.queued_events() == 2
