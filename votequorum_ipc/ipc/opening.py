"""Opens a connection: performs the handshake, then sets up the transport that the server has chosen."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection
from typing import Final

from .._addresses import Address
from .._runtime.backend import current
from .._runtime.forking import delays_fork, notice_fork
from .._runtime.polling import new_epoll
from ..errors import CsError, InvalidParam, NotSupported, error_from_errno
from ..ring.files import SharedFileMissing
from ..ring.platform import check_platform
from ..wire.layout import ServiceMessages
from ..wire.setup import TRANSPORT_SHM, TRANSPORT_SOCKET
from . import lingering
from .attempts import Attempts
from .connecting import connecting
from .connection import Connection
from .datagram import SocketTransport
from .debug_log import with_debug_log
from .diagnosis import shared_memory_missing
from .handshake import Setup, set_up
from .shm import ShmTransport
from .transport import Transport

DEFAULT_MAX_MSG_SIZE: Final = 8192
"""The default message size limit, in bytes. This is large enough for every votequorum and quorum message. By
comparison, the C clients request 1 MiB for each of the three rings."""

TRANSPORTS: Final[dict[int, Callable[..., Transport]]] = {
    TRANSPORT_SHM: ShmTransport,
    TRANSPORT_SOCKET: SocketTransport,
}
"""The transport for each `connection_type` in the daemon's handshake response."""


@connecting
async def connect(
    service: str | ServiceMessages,
    *,
    max_msg_size: int = DEFAULT_MAX_MSG_SIZE,
    address: Address = None,
    server_uids: Collection[int] | None = None,
) -> Connection:
    """Connect to a libqb service on this machine.

    Args:
        service: The name of the service, such as "votequorum", "cmap" or Pacemaker's "cib_ro". You can
            also pass its `wire.ServiceMessages`.
        max_msg_size: The maximum message size to request, in bytes. The server may grant more; see
            `Connection.max_msg_size`.
        address: None for the service's default socket, "@name" for another abstract socket, the path of a
            socket in the file system, or a connected stream socket. If you pass a socket object, the
            connection takes ownership of it. "{service}" is replaced with `service`, and the rest of the
            address is taken literally.
        server_uids: The user ids that the server may run as. If `address` is None, the default is root and
            the caller's effective uid. With an explicit address, the default is any user.

    Raises:
        Library: Nothing is listening at the address.
        Access: This user is not allowed to connect.
        Security: The server runs as an untrusted user. None of its data has been used.
        TryAgain: The daemon is still starting.
        NotSupported: The server uses an unknown transport.
        MessageError: The server speaks a different protocol.
        CsError: The server refused the connection for another reason.
    """
    check_platform()
    if isinstance(service, ServiceMessages):
        service = service.name
    if not service:
        raise InvalidParam("the service name must not be empty")
    if not 0 < max_msg_size < 1 << 32:
        raise InvalidParam(f"max_msg_size must be a positive uint32, got {max_msg_size}")
    current()  # raises RuntimeError if no backend is running
    notice_fork()
    lingering.release_finished()
    return _open_transport(await set_up(service, max_msg_size, address, server_uids))


async def connect_for(
    owner: Connection, service: str, address: Address, server_uids: Collection[int] | None
) -> Connection:
    """Open a connection that belongs to `owner`. Closing `owner` closes it, even during the handshake.

    Raises:
        BadHandle: `owner` is closed.
        CsError: See `connect`.
    """
    lifetime = owner._lifetime
    lifetime.check_open()
    attempts = Attempts()
    lifetime.on_close.append(attempts.abort)
    try:
        with attempts.attempt():
            connection = await connect(service, address=address, server_uids=server_uids)
    except CsError:
        lifetime.check_open()
        raise
    finally:
        lifetime.on_close.remove(attempts.abort)
    lifetime.adopt(connection._lifetime)
    if not lifetime.is_accessible():
        await connection.aclose()
        lifetime.check_open()
    return connection


@delays_fork
def _open_transport(setup: Setup) -> Connection:
    service = setup.service
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(setup.socket.close)
        backend = current()
        connection_type = setup.response.connection_type
        if connection_type not in TRANSPORTS:
            raise NotSupported(f"{service!r} uses unknown transport {connection_type}")
        transport_class = TRANSPORTS[connection_type]
        try:
            epoll = cleanup.enter_context(new_epoll())
            edges = backend.edges(epoll)
            cleanup.callback(edges.close)
            transport = transport_class(setup.socket, setup.response, epoll, trusted=setup.server.uid == 0)
        except SharedFileMissing as error:
            raise shared_memory_missing(setup.socket, error.path) from None
        except OSError as error:
            message = f"cannot create the file descriptors for a connection to {service!r}: {error.strerror}"
            raise error_from_errno(error.errno, message) from error
        cleanup.pop_all()
    return Connection(setup, with_debug_log(transport, service), epoll, edges, backend)
