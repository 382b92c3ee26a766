"""The handshake that starts every connection.

The handshake uses a stream socket, called the setup socket. It stays open afterwards so that each side
notices when the other one disconnects. SO_PASSCRED makes the kernel attach the server's pid, uid and gid to
the response. We set this option before connecting, so that a server cannot send anything without credentials.
The `identity` module checks the credentials before the response is parsed.

See libqb's lib/ipc_setup.c and `protocol_specs/libqb-ipc.md`.
"""

from __future__ import annotations

import contextlib
import functools
import os
import socket
from collections.abc import Collection
from typing import Any, Final, NamedTuple

from .._addresses import KNOWN_SERVICES, Address, locate
from .._runtime.backend import current
from .._runtime.forking import close_in_child, delays_fork
from .._runtime.polling import new_poller
from .._runtime.silence import is_silence_limited, wait_for_daemon
from ..errors import CsError, Library, TooBig, error_from_errno, is_system_error
from ..ring.sockets import Credentials, credentials, receive_all, send_all
from ..wire.setup import CONNECTION_REQUEST, CONNECTION_RESPONSE, UCRED
from . import attempts
from .diagnosis import refusal, unreachable
from .identity import check_server, unknown_server

MAX_ACCEPTED_MSG_SIZE: Final = 1 << 24
"""Upper limit for the message size that a server may grant. corosync's own limit is 1 MiB."""


class Setup(NamedTuple):
    """The result of a handshake."""

    service: str
    socket: socket.socket
    server: Credentials
    response: Any
    """The decoded `CONNECTION_RESPONSE`."""


async def set_up(
    service: str, max_msg_size: int, address: Address, server_uids: Collection[int] | None = None
) -> Setup:
    """Connect to a service and perform the handshake. The caller must close the returned socket.

    See `votequorum_ipc.ipc.connect` for the arguments and errors.
    """
    if isinstance(address, socket.socket):
        sock = address
        close_in_child(sock)
        where = "the given socket"
    else:
        sock, where = await _open_with_checkpoint(service, address)
    servers = []

    def check_sender(sender: Credentials | None) -> None:
        servers.append(sender or unknown_server())
        is_default = address is None
        is_corosync = service in KNOWN_SERVICES
        check_server(servers[-1], where, server_uids, is_default_address=is_default, is_corosync=is_corosync)
        # If the caller passed in a socket, it might be one end of a socketpair(), which has no listener.
        if not isinstance(address, socket.socket):
            listener = credentials(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, UCRED.sizeof()))
            check_server(
                listener,
                where,
                server_uids,
                is_default_address=is_default,
                is_corosync=is_corosync,
                is_listener=True,
            )

    with contextlib.ExitStack() as cleanup:
        cleanup.callback(_close, sock)
        attempts.track(sock)
        try:
            backend = current()
            await backend.checkpoint()
            sock.setblocking(False)
            sock.set_inheritable(False)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
            await send_all(sock, CONNECTION_REQUEST.encode(max_msg_size=max_msg_size), backend.wait_writable)
            raw = await receive_all(sock, CONNECTION_RESPONSE.least_size, _wait_for_response, check_sender)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 0)
        except OSError as error:
            if not is_system_error(error):
                raise
            raise Library(f"the connection to {where} broke during setup: {error.strerror}") from error
        if len(raw) < CONNECTION_RESPONSE.least_size:
            raise Library(
                f"{where} closed the connection during the handshake; the server is shutting down, has "
                f"crashed or is out of resources, or it is not the libqb service {service!r}. Check its log"
            )
        response = CONNECTION_RESPONSE.decode(raw)
        if response.error:
            raise refusal(service, where, -response.error)
        if not 0 < response.max_msg_size <= MAX_ACCEPTED_MSG_SIZE:
            raise TooBig(
                f"{where} set the maximum message size to {response.max_msg_size} bytes; it must be between "
                f"1 and {MAX_ACCEPTED_MSG_SIZE}"
            )
        cleanup.pop_all()
    return Setup(service, sock, servers[-1], response)


def put_timers_first(service: str, address: str | os.PathLike[str] | None) -> None:
    """Make the server run its expired timers before it accepts our next connection to this service.

    libqb's loop serves requests ahead of timers. However, it accepts connections from the same queue as it
    runs timers, one connection per iteration. One connection may get into that queue before the timers do,
    but a second one can't, so we open and close a first one. Without a handshake, the server allocates no
    buffers for it, and logs no error.

    Sources: `qb_loop_run` in libqb's lib/loop.c, and `qb_ipcs_us_publish` in lib/ipc_setup.c.

    Raises:
        TryAgain: The server's listen backlog is full.
        CsError: Connecting failed for another reason.
    """
    sock, _ = _open(service, address)
    _close(sock)


async def wait_for_timers(service: str, address: str | os.PathLike[str] | None) -> None:
    """Wait until the server has run its expired timers. Raises the same errors as `put_timers_first`."""
    put_timers_first(service, address)
    sock, _ = _open(service, address)
    try:
        attempts.track(sock)
        sock.shutdown(socket.SHUT_WR)  # The server closes the connection as soon as it has accepted it.
        # In a slow event loop, the server is done by the next turn, and waiting would take another one.
        await current().let_others_run()
        if not _is_readable(sock):
            await _wait_for_response(sock)
    finally:
        _close(sock)


def _is_readable(sock: socket.socket) -> bool:
    return bool(new_poller([sock.fileno()]).poll(0))


async def _wait_for_response(sock: socket.socket) -> None:
    wait = functools.partial(current().wait_readable, sock)
    if is_silence_limited():
        await wait_for_daemon(lambda: not _is_readable(sock), wait)
    else:
        await wait()


async def _open_with_checkpoint(
    service: str, address: str | os.PathLike[str] | None
) -> tuple[socket.socket, str]:
    """Like `_open`, but a failure is a checkpoint, so that a loop that reconnects can be cancelled.

    We don't yield before the socket exists, because `Attempts.abort` would miss it.
    """
    backend = current()
    # A blocking call reports a refusal even if its timeout is 0.
    if backend.name != "blocking":
        await backend.checkpoint_if_cancelled()
    try:
        return _open(service, address)
    except CsError:
        await backend.let_others_run()
        raise


def _open(service: str, address: str | os.PathLike[str] | None) -> tuple[socket.socket, str]:
    target, where = locate(service, address)
    try:
        sock = _new_socket()
    except OSError as error:
        raise error_from_errno(error.errno, f"cannot open a socket: {error.strerror}") from error
    try:
        sock.setblocking(False)  # gevent and eventlet sockets ignore SOCK_NONBLOCK
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        # connect() on a Unix socket is never asynchronous. It succeeds, is refused, or fails with EAGAIN if
        # the backlog is full.
        sock.connect(target)
    except OSError as error:
        _close(sock)
        raise unreachable(service, address, where, error) from error
    return sock, where


@delays_fork
def _new_socket() -> socket.socket:
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC)
    close_in_child(sock)
    return sock


@delays_fork
def _close(sock: socket.socket) -> None:
    sock.close()


def nothing_listens(error: CsError) -> bool:
    """Return whether connecting failed because nothing is listening on the service's socket."""
    return isinstance(error.__cause__, ConnectionRefusedError | FileNotFoundError)
