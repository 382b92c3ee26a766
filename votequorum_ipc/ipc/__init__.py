"""The client side of libqb's IPC protocol.

Call `connect` to open a `Connection` to any libqb service. You can then send requests with `request`, and
receive events with `next_event`. Messages are `bytes` and include their header.

| modules | purpose |
|---|---|
| `opening`, `handshake`, `identity` | connect, and authenticate the server |
| `connecting` | allow both `await connect(...)` and `async with connect(...)` |
| `attempts` | end the connection attempts of an object that is being closed |
| `diagnosis` | explain why connecting failed |
| `connection`, `multiplex` | the public API |
| `exchange`, `event_queue` | match requests with responses, and queue events |
| `waiting` | schedule the tasks that wait on a connection |
| `call_order` | keep a handle's calls in order if one of them is delayed |
| `transport`, `shm`, `datagram` | carry messages over shared memory or sockets |
| `lifetime`, `resources` | track a connection's state, and release its file descriptors and shared memory |
| `lingering` | keep a closed connection's socket open until a pending registration is answered |
| `debug_log` | log each message at DEBUG level |
"""

from __future__ import annotations

from .._addresses import Address, sibling
from .connection import Connection
from .exchange import MAX_UNREAD_EVENT_BYTES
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
