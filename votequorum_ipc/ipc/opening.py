"""Connects to a libqb service: the handshake, then the transport that the server has chosen."""

from __future__ import annotations

import contextlib
import importlib
import select
from collections.abc import Callable, Collection
from typing import Final

from ..addresses import Address
from ..errors import InvalidParam, NotSupported, error_from_errno
from ..ring.files import SharedFileMissing
from ..ring.platform import check_platform
from ..wire.setup import TRANSPORT_SHM, TRANSPORT_SOCKET
from .backend import current
from .connecting import connecting
from .connection import Connection
from .diagnosis import shared_memory_missing
from .handshake import set_up
from .logged import logged
from .transport import Transport

DEFAULT_MAX_MSG_SIZE: Final = 8192
"""Large enough for every message of votequorum and quorum. The C clients ask for 1 MiB, for three rings."""

TRANSPORTS: Final = {TRANSPORT_SHM: "shm", TRANSPORT_SOCKET: "datagram"}
"""The module of each transport, by the number in the daemon's setup response."""


@connecting
async def connect(
    service: str,
    *,
    max_msg_size: int = DEFAULT_MAX_MSG_SIZE,
    address: Address = None,
    server_uids: Collection[int] | None = None,
) -> Connection:
    """Connect to any libqb service on this machine, such as "votequorum", "cmap" or Pacemaker's "cib_ro".

    `max_msg_size` is the size to ask for, in bytes. The server may grant more; `Connection.max_msg_size` says
    how much it granted. `address` is None for the service's own name, "@name" for another abstract socket, a
    path for a socket in the file system, or a connected stream socket, which then belongs to the connection.
    `server_uids` are the users whose server is trusted. By default, these are root and the caller's effective
    uid if `address` is None, and all users if the caller gives an address.

    Raises `Library` when nothing listens there, `Access` when this user may not use it, `Security` when the
    server's user is not trusted (nothing that it sent has been used), `TryAgain` while the daemon starts,
    `NotSupported` for an unknown transport, `MessageError` when the other end speaks another protocol, and
    other `CsError`s when the server refuses.
    """
    check_platform()
    if not service or not 0 < max_msg_size < 1 << 32:
        raise InvalidParam("a service has a name, and max_msg_size is a positive uint32")
    backend = current()
    setup = await set_up(service, max_msg_size, address, server_uids)
    with contextlib.ExitStack() as undo:
        undo.callback(setup.socket.close)
        kind = setup.response.connection_type
        if kind not in TRANSPORTS:
            raise NotSupported(f"{service!r} uses transport {kind}, which is unknown here")
        try:
            make: Callable[..., Transport]
            make = importlib.import_module(f".{TRANSPORTS[kind]}", __package__).TRANSPORT
            epoll = undo.enter_context(select.epoll())
            transport = make(setup.socket, setup.response, epoll, trusted=setup.server.uid == 0)
            transport = logged(transport, service)
        except SharedFileMissing as error:
            raise shared_memory_missing(setup.socket, error.path) from None
        except OSError as error:
            text = f"no descriptors for a connection to {service!r}: {error.strerror}"
            raise error_from_errno(error.errno, text) from error
        undo.pop_all()
    return Connection(setup, transport, epoll, backend)
