"""The client side of libqb's IPC protocol.

Call `connect` to open a `Connection` to any libqb service. You can then send requests with `request`, and
receive events with `next_event`. Messages are `bytes` and include their header.

| modules | purpose |
|---|---|
| `opening`, `handshake`, `identity` | connect, and authenticate the server |
| `diagnosis` | explain why connecting failed |
| `connection`, `multiplex` | the public API |
| `exchange` | match requests with responses, and queue events |
| `waiting` | schedule the tasks that wait on a connection |
| `transport`, `shm`, `datagram` | carry messages over shared memory or sockets |
| `lifetime` | own a connection's file descriptors and shared memory, and release them |
"""

from __future__ import annotations

from ..addresses import Address, sibling
from .connection import Connection
from .exchange import MAX_UNREAD_EVENT_BYTES
from .multiplex import let_servers_end, wait_for_any
from .opening import DEFAULT_MAX_MSG_SIZE, connect

EVENT_LIMIT = MAX_UNREAD_EVENT_BYTES  # the old name, kept for backward compatibility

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
