"""Tests for the socket helpers: whose data we accept, and how much of it."""

import os
import secrets
import socket
from unittest import mock

import pytest

from tests.support import assert_no_leaks
from votequorum_ipc import Security
from votequorum_ipc._addresses import abstract
from votequorum_ipc.ring.sockets import Credentials, datagram_socket, hang_up, receive, receive_all, send_all
from votequorum_ipc.wire.setup import UCRED


def our_credentials():
    return Credentials(os.getpid(), os.getuid(), os.getgid())


@pytest.fixture
def sockets():
    """A non-blocking socket that receives credentials, and its peer."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        yield ours, theirs


@pytest.fixture
def name():
    return f"test-{secrets.token_hex(8)}"


# --- stream sockets ---

UCRED_DATA = UCRED.build({"pid": 1, "uid": 2, "gid": 3})


@pytest.mark.parametrize(
    ("ancillary", "sender"),
    [
        ([(socket.SOL_SOCKET, socket.SCM_CREDENTIALS, UCRED_DATA)], Credentials(pid=1, uid=2, gid=3)),
        ([], None),
        ([(socket.SOL_SOCKET, socket.SCM_CREDENTIALS, UCRED_DATA[:-1])], None),
        ([(socket.SOL_SOCKET, socket.SCM_RIGHTS, UCRED_DATA)], None),
        ([(socket.SOL_IP, socket.SCM_CREDENTIALS, UCRED_DATA)], None),
    ],
    ids=["credentials", "nothing", "truncated", "three descriptors", "other level"],
)
def test_only_credentials_identify_sender(ancillary, sender):
    sock = mock.Mock(recvmsg=lambda *_: (b"data", ancillary, 0, None))
    assert receive(sock, 4) == (b"data", sender)


async def test_sender_of_each_chunk_is_checked(sockets):
    ours, theirs = sockets
    chunks = [b"ab", b"cde"]
    senders = []

    async def send_chunk(_):
        theirs.send(chunks.pop(0))

    assert await receive_all(ours, 5, send_chunk, senders.append) == b"abcde"
    assert senders == [our_credentials()] * 2


async def test_later_data_stays_in_socket(sockets):
    ours, theirs = sockets
    theirs.send(b"ab")

    async def send_rest(_):
        theirs.send(b"cdef")

    assert await receive_all(ours, 5, send_rest, mock.Mock()) == b"abcde"
    assert ours.recv(10) == b"f"


async def test_rejected_sender_ends_receiving(sockets):
    ours, theirs = sockets
    theirs.send(b"ab")
    with pytest.raises(Security):
        await receive_all(ours, 5, None, mock.Mock(side_effect=Security("untrusted")))


async def test_disconnect_is_not_checked_as_sender(sockets):
    """The end of the stream carries no credentials, which must not make the peer look untrusted."""
    ours, theirs = sockets
    theirs.send(b"ab")
    hang_up(theirs)
    senders = []
    assert await receive_all(ours, 5, None, senders.append) == b"ab"
    assert senders == [our_credentials()]


async def test_send_all_waits_for_space():
    """MSG_NOSIGNAL protects programs that don't ignore SIGPIPE."""
    sock = mock.Mock()
    sock.send.side_effect = [2, BlockingIOError, 1]
    writable = mock.AsyncMock()
    await send_all(sock, b"abc", writable)
    assert sock.send.call_args_list == [mock.call(data, socket.MSG_NOSIGNAL) for data in (b"abc", b"c", b"c")]
    writable.assert_awaited_once_with(sock)


# --- datagram sockets ---


def test_only_peer_can_ever_send(name, monkeypatch):
    """An unrelated socket tries to send as soon as the name exists."""
    bind = socket.socket.bind

    def bind_and_send(sock, address):
        bind(sock, address)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other, pytest.raises(PermissionError):
            other.sendto(b"unrelated", address)

    with datagram_socket(8192, f"{name}-peer") as peer:
        monkeypatch.setattr(socket.socket, "bind", bind_and_send)
        with datagram_socket(8192, name, f"{name}-peer") as sock:
            peer.sendto(b"peer", abstract(name))
            assert sock.recv(10) == b"peer"
            assert not sock.getblocking()


@pytest.mark.parametrize("option", [socket.SO_SNDBUF, socket.SO_RCVBUF])
def test_buffer_is_enlarged_unless_larger_than_message(name, option):
    """A datagram needs some space in addition to its data. The kernel doubles the size that we set."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as plain:
        default = plain.getsockopt(socket.SOL_SOCKET, option)
    with datagram_socket(default - 1, name) as sock:
        assert sock.getsockopt(socket.SOL_SOCKET, option) == default
    with datagram_socket(default, name) as sock:
        assert sock.getsockopt(socket.SOL_SOCKET, option) > default


def test_missing_peer_leaks_nothing(name):
    with assert_no_leaks(), pytest.raises(ConnectionRefusedError):
        datagram_socket(8192, name, f"{name}-peer")
