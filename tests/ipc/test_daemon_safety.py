"""Guards that keep a valid client from confusing or stalling the daemon."""

from __future__ import annotations

import threading
import time
from types import SimpleNamespace
from unittest import mock

import pytest

from harness.backends import all_backends
from harness.waiting import DEADLINE, eventually
from tests.ipc.programs import in_child
from tests.ipc.server_thread import DEFERRED, IMMEDIATE, request, threaded_server
from tests.support import assert_no_leaks
from votequorum_ipc import Votequorum
from votequorum_ipc._runtime.backend import move_on_after
from votequorum_ipc.ipc import connect, lingering
from votequorum_ipc.wire import votequorum as wire

ROLLBACK = 77
"""The number in the request that reverts a cancelled request."""


# --- access to the library's private state ---


def queued_requests(connection):
    """Return the number of requests in the connection's shared memory ring."""
    return connection._transport._request.queued()


def has_request_in_flight(connection):
    return connection._exchange.expects_response()


def server_has_read_requests(connection):
    return connection._transport.server_has_read_requests()


def lingering_connections():
    """Map the resources of each closed connection that awaits a response to its exchange, oldest first."""
    return lingering._lingering


def will_revert_oldest_request(exchange):
    return exchange._unanswered[0].undo is not None


# --- tests ---


@all_backends()
async def test_frozen_daemon_is_sent_only_one_request(shm_daemon):
    """No request is published while an earlier request can still wake the daemon."""
    async with connect("votequorum") as connection:
        with shm_daemon.frozen():
            for _ in range(3):
                connection.post(wire.GETINFO.encode(nodeid=99), response_size=512)
            assert queued_requests(connection) == 1
        with move_on_after(DEADLINE):
            response = await connection.request(wire.GETINFO.encode(nodeid=1))
        assert wire.GETINFO_RESPONSE.decode(response).nodeid == 1


async def close_with_deferred_request(server):
    """Close a connection whose request the server has read, but has not responded to."""
    connection = await connect("held", address=server.address)
    while not has_request_in_flight(connection):  # the timeout may expire before the request is sent
        with move_on_after(0.01):
            await connection.request(request(DEFERRED, 1), rollback=lambda _: request(IMMEDIATE, ROLLBACK))
    eventually(lambda: server.service.held)
    eventually(lambda: server_has_read_requests(connection))
    await connection.aclose()
    assert "closed" in repr(connection)


@pytest.mark.parametrize("transport", ["shm", "socket"])
@all_backends()
async def test_disconnect_is_deferred_until_daemon_responds(transport):
    """The server keeps its client until it has responded, although closing didn't wait."""
    with threaded_server(transport) as server, assert_no_leaks():
        await close_with_deferred_request(server)
        async with connect("held", address=server.address) as other:
            await other.request(request(IMMEDIATE, 2))
            assert len(server.service.clients) == 2
            server.do(server.service.respond)
        eventually(lambda: not server.service.clients)
        server.do(lambda: None)  # wait until the server has finished closing its side
        assert server.service.received == [(DEFERRED, 1), (IMMEDIATE, 2)]


@pytest.mark.parametrize("transport", ["shm", "socket"])
@all_backends()
async def test_client_exit_reverts_pending_request(transport):
    def respond_once_exit_waits():
        eventually(lambda: will_revert_oldest_request(exchange))
        client_counts.append(len(server.service.clients))
        server.do(server.service.respond)

    client_counts = []
    with threaded_server(transport) as server:
        await close_with_deferred_request(server)
        *_, exchange = lingering_connections().values()
        thread = threading.Thread(target=respond_once_exit_waits)
        thread.start()
        lingering.finish_at_exit()
        thread.join()
        assert client_counts == [1]
        assert server.service.received == [(DEFERRED, 1), (IMMEDIATE, ROLLBACK)]


@all_backends()
async def test_client_exit_does_not_revert_answered_request():
    """Another client may rely on the registration by the time that the process exits."""
    with threaded_server("shm") as server:
        await close_with_deferred_request(server)
        server.do(server.service.respond)
        lingering.finish_at_exit()
        assert server.service.received == [(DEFERRED, 1)]


@all_backends()
async def test_exit_does_not_wait_forever_for_response(monkeypatch):
    monkeypatch.setattr(lingering, "MAX_LINGER", 0.03)
    with threaded_server("shm") as server:
        await close_with_deferred_request(server)
        lingering.finish_at_exit()
        eventually(lambda: not server.service.clients)
        assert server.service.received == [(DEFERRED, 1)]


async def test_interrupt_ends_wait_at_exit(monkeypatch):
    """An exception from an atexit hook would be printed with its traceback."""
    clock = SimpleNamespace(monotonic=lambda: 0, sleep=mock.Mock(side_effect=KeyboardInterrupt))
    with threaded_server("shm") as server:
        await close_with_deferred_request(server)
        monkeypatch.setattr(lingering, "time", clock)
        lingering.finish_at_exit()
        clock.sleep.assert_called_once()


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
async def test_child_releases_lingering_connection(monkeypatch):
    """Another thread may fork while the exiting process waits for the response."""

    def assert_socket_is_closed():
        assert resources.setup.socket.fileno() == -1

    def fork_then_respond(_):
        monkeypatch.undo()
        in_child(assert_socket_is_closed)
        server.do(server.service.respond)

    with threaded_server("shm") as server:
        await close_with_deferred_request(server)
        *_, resources = lingering_connections()
        clock = SimpleNamespace(monotonic=time.monotonic, sleep=fork_then_respond)
        monkeypatch.setattr(lingering, "time", clock)
        lingering.finish_at_exit()


async def close_with_unread_registration(vq):
    """Close a handle whose request a frozen daemon has not read."""
    while not has_request_in_flight(vq.connection):  # the timeout may expire before the request is sent
        with move_on_after(0.01):
            await vq.qdevice_register("unread")
    await vq.finalize()


async def test_queued_request_is_not_executed_after_close(shm_daemon):
    lingering.release_finished()
    with assert_no_leaks():
        vq = await Votequorum.initialize()
        with shm_daemon.frozen():
            await close_with_unread_registration(vq)
    async with Votequorum.initialize() as other:
        assert (await other.getinfo()).qdevice_name != "unread"


async def test_socket_lingers_until_daemon_reads_request(socket_daemon):
    """A datagram can't be withdrawn, and corosync may read it before it notices a disconnect."""

    def is_released():
        lingering.release_finished()
        return not lingering_connections()

    vq = await Votequorum.initialize()
    with socket_daemon.frozen():
        await close_with_unread_registration(vq)
        assert not is_released()
    eventually(is_released)


async def test_exiting_client_waits_for_its_pending_request(socket_daemon, monkeypatch):
    """A stalled daemon would execute the request later, and send the response to another client."""

    def sleep(_):
        clock.now += 1

    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now, sleep=sleep)
    monkeypatch.setattr(lingering, "time", clock)
    lingering.release_finished()
    vq = await Votequorum.initialize()
    with socket_daemon.frozen():
        await close_with_unread_registration(vq)
        lingering.finish_at_exit()
    assert clock.now == lingering.MAX_LINGER
