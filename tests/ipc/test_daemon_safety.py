"""Guards that keep a valid client from confusing or stalling the daemon."""

from __future__ import annotations

import threading

import pytest
import trio
import trio.testing

from harness.backends import all_backends
from harness.waiting import DEADLINE, eventually
from tests.ipc.served import AT_ONCE, LATER, request, served_elsewhere
from votequorum_ipc import Votequorum
from votequorum_ipc._runtime.backend import move_on_after
from votequorum_ipc.ipc import connect, lifetime
from votequorum_ipc.wire import votequorum as wire

ROLLBACK = 77


@all_backends()
async def test_no_request_is_published_while_an_earlier_one_can_wake_the_daemon(shm_daemon):
    async with connect("votequorum") as connection:
        ring = connection._transport._request
        with shm_daemon.frozen():
            for _ in range(3):
                connection.post(wire.GETINFO.encode(nodeid=99), response_size=512)
            assert ring.queued() == 1
        with move_on_after(DEADLINE):
            response = await connection.request(wire.GETINFO.encode(nodeid=1))
        assert wire.GETINFO_RESPONSE.decode(response).nodeid == 1


async def abandon_deferred_request(server):
    connection = await connect("held", address=server.address)
    while not connection._exchange.unanswered:  # the timeout may expire before the request is sent
        with move_on_after(0.01):
            await connection.request(request(LATER, 1), rollback=lambda _: request(AT_ONCE, ROLLBACK))
    eventually(lambda: server.service.held)
    # Closing only waits briefly if the server has not read the notification byte yet.
    eventually(connection._transport.server_has_read_requests)
    return connection


@pytest.mark.parametrize("transport", ["shm", "socket"])
@all_backends()
async def test_closing_waits_for_a_deferred_response_and_rolls_it_back(transport):
    def answer_once_closing_waits():
        eventually(lambda: connection._exchange.unanswered[0].undo)
        clients.append(len(server.service.clients))
        server.do(server.service.answer)

    clients = []
    with served_elsewhere(transport) as server:
        connection = await abandon_deferred_request(server)
        thread = threading.Thread(target=answer_once_closing_waits)
        thread.start()
        with move_on_after(0):
            await connection.aclose()
        thread.join()
        assert clients == [1]
        assert server.service.came == [(LATER, 1), (AT_ONCE, ROLLBACK)]


@all_backends()
async def test_a_response_that_arrives_before_closing_is_not_rolled_back():
    with served_elsewhere("shm") as server:
        connection = await abandon_deferred_request(server)
        server.do(server.service.answer)
        await connection.aclose()
        assert server.service.came == [(LATER, 1)]


@all_backends()
async def test_closing_gives_up_on_a_response_that_never_arrives(monkeypatch):
    monkeypatch.setattr(lifetime, "MAX_LINGER", 0.03)
    with served_elsewhere("shm") as server:
        connection = await abandon_deferred_request(server)
        await connection.aclose()
        eventually(lambda: not server.service.clients)
        assert server.service.came == [(LATER, 1)]


async def test_closing_does_not_wait_for_a_daemon_that_has_not_read_the_registration(shm_daemon, monkeypatch):
    monkeypatch.setattr(lifetime, "MAX_LINGER", float("inf"))
    vq = await Votequorum.initialize()
    with shm_daemon.frozen():
        with move_on_after(0.01):
            await vq.qdevice_register("unread")
        await vq.finalize()
    async with Votequorum.initialize() as other:
        assert (await other.getinfo()).qdevice_name != "unread"


async def test_over_sockets_closing_waits_for_an_unread_registration(socket_daemon, monkeypatch):
    monkeypatch.setattr(lifetime, "_MAX_LINGER_UNREAD", 0)
    vq = await Votequorum.initialize()
    async with trio.open_nursery() as nursery:
        with socket_daemon.frozen():
            while not vq.connection._exchange.unanswered:  # the timeout may expire before the request is sent
                with move_on_after(0.01):
                    await vq.qdevice_register("unread")
            nursery.start_soon(vq.finalize)
            await trio.testing.wait_all_tasks_blocked()
            assert "open" in repr(vq)
    assert "closed" in repr(vq)
