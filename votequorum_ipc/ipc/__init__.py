"""libqb's client half by itself: `await connect(service)`, then `request` and `next_event`.

It works with any libqb service; messages are bytes, headers included. In the order in which a connection uses
them:

opening, handshake, identity   connect, and judge who answers
connection                     what a program calls: requests, events and the end
exchange                       which requests may be sent, and whose answer has come; no I/O
waiting, backend               tasks that wait, under trio, asyncio or without an event loop
transport, shm, datagram       messages through shared memory or sockets
lifetime                       what a connection holds, and how it ends
diagnosis                      why a connection could not be made
"""

from __future__ import annotations

from ..addresses import Address, sibling
from .connection import Connection
from .exchange import MAX_UNREAD_EVENT_BYTES
from .exchange import MAX_UNREAD_EVENT_BYTES as EVENT_LIMIT  # noqa: F401 - its earlier name
from .multiplex import let_servers_end, wait_for_any
from .opening import DEFAULT_MAX_MSG_SIZE, connect

__all__ = [
    "DEFAULT_MAX_MSG_SIZE",
    "MAX_UNREAD_EVENT_BYTES",
    "Address",
    "Connection",
    "connect",
    "let_servers_end",
    "sibling",
    "wait_for_any",
]
