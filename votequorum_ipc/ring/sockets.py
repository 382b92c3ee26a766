"""The sockets of a connection: what both ends do with them.

Strategy: with SO_PASSCRED, the kernel attaches the sender's credentials to each message. Nothing else says
who is at the other end. A function that has to wait does so through one that its caller passes.
"""

from __future__ import annotations

import contextlib
import select
import socket
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from ..addresses import abstract
from ..wire.setup import UCRED

HANG_UP: Final = select.EPOLLRDHUP | select.EPOLLHUP | select.EPOLLERR
"""The edges of a setup socket whose other end is gone."""

_UCRED_SIZE: Final[int] = UCRED.sizeof()
_ANCILLARY: Final = socket.CMSG_SPACE(_UCRED_SIZE)


class Credentials(NamedTuple):
    """Who is at the other end, according to the kernel. `pid` is 0 if its pid namespace is not visible from
    here."""

    pid: int
    uid: int
    gid: int


Wait = Callable[[socket.socket], Awaitable[Any]]
"""Waits until a socket can be read, or written."""


def credentials(ucred: bytes) -> Credentials:
    """Return the content of a `struct ucred`."""
    parsed = UCRED.parse(ucred)
    return Credentials(parsed.pid, parsed.uid, parsed.gid)


def receive(sock: socket.socket, size: int) -> tuple[bytes, Credentials | None]:
    """Receive at most `size` bytes, and their sender if the kernel says who it is. Raises OSError."""
    data, ancillary, _, _ = sock.recvmsg(size, _ANCILLARY)
    for level, kind, value in ancillary:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_CREDENTIALS) and len(value) == _UCRED_SIZE:
            return data, credentials(value)
    return data, None


async def receive_all(
    sock: socket.socket, size: int, readable: Wait, check: Callable[[Credentials | None], Any]
) -> bytes:
    """Receive exactly `size` bytes, or fewer if the other end hangs up.

    `check` is called with the sender of each piece before the piece is used.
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
    """Send all of it."""
    while data:
        try:
            data = data[sock.send(data, socket.MSG_NOSIGNAL) :]
        except BlockingIOError:
            await writable(sock)


def datagram_socket(max_msg_size: int, name: str, peer: str | None = None) -> socket.socket:
    """Return a socket for messages of up to that size, with a name, connected to `peer`. Raises OSError."""
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    try:
        sock.setblocking(False)  # the sockets of gevent and eventlet ignore SOCK_NONBLOCK
        # libqb treats a name that begins with "/" as abstract, even with filesystem sockets. If we bound
        # first, a stranger who waits for the name could send before the connect.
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
    """Tell the other end that the connection is over, without closing the socket."""
    with contextlib.suppress(OSError):
        setup_socket.shutdown(socket.SHUT_RDWR)
