"""The server side of the connection handshake, which consists of one request and one response.

The client is identified solely by the credentials that the kernel attaches to its request (SO_PASSCRED). A
rejection is a response with a negative errno and no other content.

Source: `process_auth` and `handle_new_connection` in libqb's lib/ipc_setup.c.
"""

from __future__ import annotations

import socket

import trio

from ..errors import Library, MessageError
from ..ring.sockets import Credentials, receive_all
from ..wire.setup import CONNECTION_REQUEST, CONNECTION_RESPONSE
from .limits import MAX_GRANTED_MSG_SIZE, MIN_GRANTED_MSG_SIZE
from .transport import ServerTransport

_REQUEST_SIZE = CONNECTION_REQUEST.least_size


async def receive_request(sock: socket.socket) -> tuple[Credentials, int]:
    """Receive a connection request.

    Returns:
        The client's credentials, and the maximum message size granted to it.

    Raises:
        Library: If the client disconnects.
        MessageError: If the request is malformed.
    """
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
    senders: list[Credentials | None] = []
    raw = await receive_all(sock, _REQUEST_SIZE, trio.lowlevel.wait_readable, senders.append)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 0)
    if len(raw) < _REQUEST_SIZE:
        raise Library("client disconnected during the handshake")
    client = senders[-1]
    if client is None:
        raise MessageError("connection request has no credentials", field="SCM_CREDENTIALS")
    requested_size = CONNECTION_REQUEST.decode(raw).max_msg_size
    granted_size = min(max(requested_size, MIN_GRANTED_MSG_SIZE), MAX_GRANTED_MSG_SIZE)
    return client, granted_size


def accepted(transport: ServerTransport) -> bytes:
    """Build the response that accepts a client and gives it the names of the transport's endpoints."""
    return CONNECTION_RESPONSE.encode(
        error=0,
        connection_type=transport.connection_type,
        max_msg_size=transport.max_msg_size,
        connection=0,  # libqb sends a pointer here, which clients ignore.
        **transport.names(),
    )
