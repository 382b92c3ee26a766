"""Every waiting task gets its result, whether it does the I/O or is suspended, even if another task polls."""

from __future__ import annotations

import secrets
import signal
import socket
import threading
from collections.abc import Callable

import pytest
import trio
import trio.testing

from harness.backends import TASKS, all_backends, fail_after, settled, task_group
from harness.waiting import DEADLINE, eventually, eventually_async
from tests.ipc.server_thread import DEFERRED, DeferringService, request, serving_in_thread, threaded_server
from tests.support import assert_no_leaks
from votequorum_ipc import BadHandle, Library
from votequorum_ipc._runtime import blocking_backend
from votequorum_ipc.daemon import open_server
from votequorum_ipc.daemon.server import TRANSPORTS
from votequorum_ipc.ipc import Connection, connect, wait_for_any
from votequorum_ipc.types import TransportName


@pytest.mark.parametrize("transport", TRANSPORTS)
async def test_concurrent_calls_on_one_connection_finish(
    transport: TransportName,
) -> None:
    """The task that was woken to take over the I/O gets its response before it runs."""
    service, address = DeferringService(), f"@held-{secrets.token_hex(8)}"
    done: list[str] = []
    async with open_server(transport=transport) as server:
        server.listen(service, address)
        async with await connect("held", address=address) as connection, trio.open_nursery() as nursery:

            async def io_task() -> None:
                await connection.request(request(DEFERRED), response_size=32)
                # The next I/O task has been woken, but has not run.
                service.respond()
                connection.queued_events()
                done.append("first")

            async def woken() -> None:
                await connection.request(request(DEFERRED), response_size=32)
                done.append("second")

            async def suspended() -> None:
                await connection.next_event()
                done.append("event")

            for task in (io_task, woken, suspended):
                nursery.start_soon(task)
                await trio.testing.wait_all_tasks_blocked()
            await eventually_async(lambda: len(service.held) == 2)
            service.respond()
            await eventually_async(lambda: len(done) == 2)
            service.notify_all()
            await eventually_async(lambda: len(done) == 3)
    assert done == ["first", "second", "event"]


@pytest.mark.parametrize("look", [Connection.queued_events, Connection.has_news])
async def test_response_is_not_lost_if_other_task_polls(
    look: Callable[[Connection], object],
) -> None:
    """The response is still found if another task has consumed the epoll event."""
    service, address = DeferringService(), f"@held-{secrets.token_hex(8)}"
    answered = trio.Event()
    with serving_in_thread(service, address) as server:
        async with await connect("held", address=address) as connection, trio.open_nursery() as nursery:

            async def late() -> None:
                await connection.request(request(DEFERRED), deferred=True)
                answered.set()

            nursery.start_soon(connection.next_event)  # does the I/O, and expects no response
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(late)
            await trio.testing.wait_all_tasks_blocked()
            # Block the event loop while the server reads the notification byte, so that this task consumes
            # the epoll event.
            eventually(connection._transport.needs_polling)
            look(connection)
            await trio.testing.wait_all_tasks_blocked()
            server.run_sync_soon(service.respond)
            with trio.fail_after(DEADLINE):
                await answered.wait()
            nursery.cancel_scope.cancel()


async def test_cancel_wins_over_connection_close() -> None:
    """The task wakes up after the close. It must raise `Cancelled`, and not use a closed file descriptor."""
    service, address = DeferringService(), f"@held-{secrets.token_hex(8)}"
    raised = []

    async def wait_for_event() -> None:
        try:
            await connection.next_event()
        except BaseException as error:
            raised.append(type(error))
            raise

    with assert_no_leaks():
        async with open_server(transport="shm") as server:
            server.listen(service, address)
            connection: Connection = await connect("held", address=address)
            connection.fileno()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wait_for_event)
                await trio.testing.wait_all_tasks_blocked()
                nursery.cancel_scope.cancel()
                # An event arrives just as the task is cancelled.
                service.notify_all()
                assert connection.queued_events() == 1
                await connection.aclose()
    assert raised == [trio.Cancelled]


@pytest.mark.parametrize("closed_before", [False, True])
async def test_failed_connect_closes_callers_socket(closed_before: bool) -> None:
    given, other = socket.socketpair()
    with other, trio.CancelScope() as scope:
        if closed_before:
            given.close()
            with pytest.raises(Library, match="Bad file descriptor"):
                await connect("held", address=given)
        else:
            scope.cancel()
            await connect("held", address=given)
    assert given.fileno() == -1


@pytest.mark.parametrize("transport", TRANSPORTS)
@pytest.mark.parametrize("waiter_is_first", [False, True])
@all_backends(without={"blocking": TASKS}, uvloop=True)
async def test_cancelled_call_does_not_block_events(transport: TransportName, waiter_is_first: bool) -> None:
    """The task that starts first does the I/O. If that task is cancelled, the other one must take over."""
    with threaded_server(transport) as server, fail_after(DEADLINE):
        async with await connect("held", address=server.address) as connection, task_group() as outer:
            async with task_group() as inner:
                tasks = [(outer, connection.next_event), (inner, connection.request, request(DEFERRED))]
                for group, *call in tasks if waiter_is_first else reversed(tasks):
                    group.start(*call)
                    await settled()
                inner.cancel()
            server.do(server.service.notify_all)


def test_reading_events_from_wrong_thread_raises() -> None:
    errors: list[BadHandle] = []

    async def main() -> None:
        with threaded_server("shm") as server:
            async with await connect("held", address=server.address) as connection:
                server.do(server.service.notify_all)
                eventually(connection.queued_events)

                def take() -> None:
                    for call in (connection.next_event_nowait, connection.queued_events, connection.fileno):
                        try:
                            call()
                        except BadHandle as error:
                            errors.append(error)

                thread = threading.Thread(target=take)
                thread.start()
                thread.join()
                assert connection.queued_events() == 1

    blocking_backend.run_blocking(main())
    assert ["belongs to another thread" in str(error) for error in errors] == [True] * 3


def test_ctrl_c_is_not_wrapped_in_exception_group() -> None:
    """`KeyboardInterrupt` is raised directly, not inside an exception group."""

    async def press_when_all_wait() -> None:
        await trio.testing.wait_all_tasks_blocked()
        signal.raise_signal(signal.SIGINT)

    async def main() -> None:
        async with await connect("held", address=server.address) as connection:
            trio.lowlevel.spawn_system_task(press_when_all_wait)
            await wait_for_any([connection], DEADLINE)

    with threaded_server("shm") as server, pytest.raises(KeyboardInterrupt):
        trio.run(main)
