"""What the client accepts in a handshake: the arguments, the server's identity, and its response."""

import contextlib
import errno
import os
import secrets
import socket

import pytest
import trio
import trio.testing

from harness.waiting import DEADLINE
from tests.ipc.manual_server import ManualServer, handshake_response
from votequorum_ipc import (
    Access,
    BadHandle,
    InvalidParam,
    Library,
    NoSpace,
    NotSupported,
    Security,
    TooBig,
    TryAgain,
)
from votequorum_ipc import _addresses as addresses
from votequorum_ipc.ipc import connect, handshake
from votequorum_ipc.ipc.handshake import nothing_listens, set_up
from votequorum_ipc.ipc.opening import connect_for
from votequorum_ipc.ring import platform
from votequorum_ipc.ring.sockets import Credentials
from votequorum_ipc.wire import ServiceMessages
from votequorum_ipc.wire.setup import CONNECTION_REQUEST

STRANGER = os.geteuid() + 1
"""A uid other than root's and the test's own."""


@pytest.fixture
def server():
    with ManualServer() as server:
        yield server


async def set_up_with(server, response):
    server.socket.sendall(response)
    server.socket.shutdown(socket.SHUT_WR)
    return await set_up("manual", 8192, server.client_socket)


# --- arguments ---


async def test_empty_service_name_is_rejected(unused_address):
    with pytest.raises(InvalidParam, match="service name must not be empty"):
        await connect("", address=unused_address)


async def test_service_may_be_given_by_its_messages(service):
    with pytest.raises(Access, match=service):
        await connect(ServiceMessages(service))


@pytest.mark.parametrize("size", [1, 2**32 - 1])
async def test_any_positive_size_is_requested(server, size):
    server.socket.sendall(handshake_response(error=-errno.EACCES))
    with pytest.raises(Access):
        await connect("manual", address=server.client_socket, max_msg_size=size)
    assert CONNECTION_REQUEST.decode(server.socket.recv(100)).max_msg_size == size


async def test_platform_is_checked_first(unused_address, monkeypatch):
    monkeypatch.setattr(platform, "MACHINE", "sparc64")
    with pytest.raises(NotSupported, match="sparc64"):
        await connect("manual", address=unused_address)


async def test_given_socket_is_not_inherited(server):
    server.client_socket.set_inheritable(True)
    setup = await set_up_with(server, handshake_response())
    assert not setup.socket.get_inheritable()


# --- the response ---


@pytest.mark.parametrize("size", [1, 16 << 20])
async def test_server_may_grant_up_to_16_mib(server, size):
    setup = await set_up_with(server, handshake_response(max_msg_size=size))
    assert setup.response.max_msg_size == size


@pytest.mark.parametrize("size", [0, (16 << 20) + 1])
async def test_other_granted_size_is_rejected(server, size):
    with pytest.raises(TooBig, match=f"maximum message size to {size} bytes"):
        await set_up_with(server, handshake_response(max_msg_size=size))
    assert server.client_socket.fileno() == -1


@pytest.mark.parametrize("length", [0, len(handshake_response()) - 1])
async def test_incomplete_response_is_rejected(server, length):
    with pytest.raises(Library, match="closed the connection during the handshake"):
        await set_up_with(server, handshake_response()[:length])


async def test_unknown_transport_raises_not_supported(server):
    with pytest.raises(NotSupported, match="uses unknown transport 2"):
        await server.connect(connection_type=2)
    assert server.client_socket.fileno() == -1


async def test_broken_socket_raises_library(server):
    server.socket.close()
    with pytest.raises(Library, match="broke during setup"):
        await set_up("manual", 8192, server.client_socket)


@pytest.mark.parametrize(
    ("error", "exception", "reason"),
    [
        (-errno.EAGAIN, TryAgain, "refused the connection to 'manual': EAGAIN"),
        (-errno.EMFILE, Library, "out of file descriptors"),
        (-errno.ENOSPC, NoSpace, "/dev/shm has no space left"),
        (-errno.EROFS, Library, "cannot create its buffers in /dev/shm"),
        (-9999, Library, "unknown error 9999"),
        (1, Library, "unknown error -1"),
    ],
)
async def test_any_error_code_is_a_refusal(server, error, exception, reason):
    with pytest.raises(exception, match=reason) as raised:
        await set_up_with(server, handshake_response(error=error))
    assert not nothing_listens(raised.value)


async def test_missing_listener_is_recognized(unused_address, tmp_path):
    for address in (unused_address, tmp_path / "missing"):
        with pytest.raises(Library) as raised:
            await connect("manual", address=address)
        assert nothing_listens(raised.value)


# --- the server's identity ---


@pytest.fixture
async def service(monkeypatch, tmp_path, nursery):
    """The name of a service that listens on its default address, and refuses each client with `Access`."""
    monkeypatch.setattr(addresses, "FORCE_FILESYSTEM_SOCKETS", str(tmp_path / "missing"))
    name = f"test-{secrets.token_hex(8)}"

    async def refuse():
        while True:
            client, _ = await listener.accept()
            with client, contextlib.suppress(ConnectionError):
                await client.recv(100)
                await client.send(handshake_response(error=-errno.EACCES))
                await client.recv(1)

    with trio.socket.socket(socket.AF_UNIX) as listener:
        await listener.bind(addresses.abstract(name))
        listener.listen()
        nursery.start_soon(refuse)
        yield name
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("sender", "listener", "arguments", "outcome"),
    [
        (0, 0, {}, Access),
        (STRANGER, 0, {}, Security),
        (0, STRANGER, {}, Security),
        (STRANGER, STRANGER, {"address": "@{service}"}, Access),
        (STRANGER, STRANGER, {"server_uids": {STRANGER}}, Access),
        (STRANGER, 0, {"server_uids": {STRANGER}}, Access),
        (0, STRANGER, {"server_uids": {STRANGER}}, Security),
        (0, STRANGER, {"address": "@{service}", "server_uids": {0}}, Security),
        (0, 0, {"server_uids": set()}, Security),
        (0, 0, {"address": "@{service}", "server_uids": ()}, Security),
    ],
)
async def test_sender_and_listener_must_be_trusted(
    service, fake_sender, monkeypatch, sender, listener, arguments, outcome
):
    """The client only raises `Access` if it believes the response."""
    fake_sender(uid=sender)
    monkeypatch.setattr(handshake, "credentials", lambda _: Credentials(7, listener, 0))
    with pytest.raises(outcome):
        await connect(service, **arguments)


@pytest.mark.parametrize(("sender", "listener"), [(STRANGER, 0), (0, STRANGER)])
@pytest.mark.parametrize("is_corosync", [False, True])
async def test_advice_depends_on_service(service, fake_sender, monkeypatch, sender, listener, is_corosync):
    """Other servers often have a user of their own, so we don't advise stopping them."""
    fake_sender(uid=sender)
    monkeypatch.setattr(handshake, "credentials", lambda _: Credentials(7, listener, 0))
    if is_corosync:
        monkeypatch.setattr(handshake, "KNOWN_SERVICES", [service])
    with pytest.raises(Security) as raised:
        await connect(service)
    assert ("and stop it" in str(raised.value)) == is_corosync


# --- connections that belong to another one ---

one_transport = pytest.mark.parametrize("transport", ["shm"])


@one_transport
async def test_owned_connection_checks_server(manual_server, service):
    async with await manual_server.connect() as owner:
        with pytest.raises(Security):
            await connect_for(owner, service, None, {STRANGER})


@one_transport
async def test_owner_closes_its_connection(manual_server, server_thread):
    async with await manual_server.connect() as owner:
        owned = await connect_for(owner, "held", server_thread.address, {os.getuid()})
    assert "closed" in repr(owned)


@one_transport
async def test_closed_owner_does_not_connect(manual_server, server):
    owner = await manual_server.connect()
    await owner.aclose()
    with trio.fail_after(DEADLINE), pytest.raises(BadHandle):
        await connect_for(owner, "manual", server.client_socket, None)


@one_transport
async def test_owner_closed_just_after_handshake(manual_server, server_thread, monkeypatch):
    async def connect_then_close(*args, **kwargs):
        opened.append(await connect(*args, **kwargs))
        await owner.aclose()
        return opened[0]

    opened = []
    owner = await manual_server.connect()
    monkeypatch.setattr("votequorum_ipc.ipc.opening.connect", connect_then_close)
    with pytest.raises(BadHandle):
        await connect_for(owner, "held", server_thread.address, None)
    assert "closed" in repr(opened[0])


@one_transport
async def test_closing_owner_aborts_handshake(manual_server, server):
    """The server never responds."""

    async def attempt():
        with pytest.raises(BadHandle):
            await connect_for(owner, "manual", server.client_socket, None)

    owner = await manual_server.connect()
    with trio.fail_after(DEADLINE):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(attempt)
            await trio.testing.wait_all_tasks_blocked()
            await owner.aclose()
