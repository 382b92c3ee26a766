"""Socket helpers for both ends of a connection.

With SO_PASSCRED, the kernel attaches the sender's credentials to each message. These credentials are the only
reliable way to identify the peer.

Functions that need to wait take a callback, so they work under any event loop.
"""

from __future__ import annotations

import contextlib
import select
import socket
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from .._addresses import abstract
from ..wire.setup import UCRED

HANG_UP: Final = select.EPOLLRDHUP | select.EPOLLHUP | select.EPOLLERR
"""The epoll events that indicate a disconnected peer."""

_UCRED_SIZE: Final[int] = UCRED.sizeof()
_ANCILLARY_SIZE: Final = socket.CMSG_SPACE(_UCRED_SIZE)


class Credentials(NamedTuple):
    """The peer's identity, as reported by the kernel.

    `pid` is 0 if the peer is in a pid namespace that we can't see.
    """

    pid: int
    uid: int
    gid: int


Wait = Callable[[socket.socket], Awaitable[Any]]
"""An async function that waits until a socket is readable or writable."""


def credentials(ucred: bytes) -> Credentials:
    """Parse a `struct ucred`."""
    parsed = UCRED.parse(ucred)
    return Credentials(parsed.pid, parsed.uid, parsed.gid)


def receive(sock: socket.socket, size: int) -> tuple[bytes, Credentials | None]:
    """Receive up to `size` bytes, and return them along with the sender's credentials, if any."""
    data, ancillary, _, _ = sock.recvmsg(size, _ANCILLARY_SIZE)
    for level, kind, value in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_CREDENTIALS) and len(value) == _UCRED_SIZE:
            return data, credentials(value)
    return data, None


async def receive_all(
    sock: socket.socket, size: int, readable: Wait, check: Callable[[Credentials | None], Any]
) -> bytes:
    """Receive `size` bytes. You get fewer bytes only if the peer disconnects first.

    The data may arrive in several chunks. Before accepting a chunk, we call `check` with the credentials of
    its sender.
    """
    received = b""
    while len(received) < size:
        try:
            data, sender = receive(sock, size - len(received))
        except BlockingIOError:
            await readable(sock)
            continue
        if not data:
            break
        check(sender)
        received += data
    return received


async def send_all(sock: socket.socket, data: bytes, writable: Wait) -> None:
    """Send all of `data`, waiting for buffer space if necessary."""
    while data:
        try:
            data = data[sock.send(data, socket.MSG_NOSIGNAL) :]
        except BlockingIOError:
            await writable(sock)


def datagram_socket(max_msg_size: int, name: str, peer: str | None = None) -> socket.socket:
    """Return a non-blocking datagram socket that is bound to `name` and optionally connected to `peer`."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        # gevent and eventlet sockets ignore SOCK_NONBLOCK.
        sock.setblocking(False)

        # Both addresses are abstract, because libqb treats a name that begins with "/" as abstract even when
        # filesystem sockets are enabled.
        #
        # We have to connect before we bind. If we bound the socket first, any process that knows the name
        # could send us a datagram before we connect.
        if peer is not None:
            sock.connect(abstract(peer))
        sock.bind(abstract(name))
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            if sock.getsockopt(socket.SOL_SOCKET, option) <= max_msg_size:
                sock.setsockopt(socket.SOL_SOCKET, option, max_msg_size)
    except BaseException:
        sock.close()
        raise
    return sock


def hang_up(setup_socket: socket.socket) -> None:
    """Disconnect from the peer without closing the socket, ignoring any errors."""
    with contextlib.suppress(OSError):
        setup_socket.shutdown(socket.SHUT_RDWR)
