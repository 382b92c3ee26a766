"""Resource limits of the simulator, per client and in total."""

from __future__ import annotations

from typing import Final

MIN_GRANTED_MSG_SIZE: Final = 8192
"""The minimum message size granted to a client, in bytes (corosync's IPC_MSG_SIZE)."""

MAX_GRANTED_MSG_SIZE: Final = 1 << 20
"""The maximum message size granted to a client, in bytes. corosync's C libraries request this size. A
shared-memory connection has three rings, so it uses three times this much memory."""

MAX_CONNECTIONS: Final = 512
"""The maximum number of clients across all services of a server. Further clients get EMFILE."""

MAX_HANDSHAKES: Final = 64
"""The maximum number of incomplete handshakes per listener. If there are more, we drop the oldest."""

HANDSHAKE_SECONDS: Final = 10.0
"""How many seconds to wait for a new client to send its connection request."""

MAX_BATCH: Final = 50
"""The maximum number of consecutive requests that we handle for one client (libqb's MAX_RECV_MSGS).

With the socket transport, we discard any datagram whose sender has a different uid than the client. After
discarding `MAX_BATCH` such datagrams in a row, we let other tasks run.
"""

MAX_OUTBOX_BYTES: Final = 1 << 20
"""The maximum size of the events queued for one client. A client that falls further behind is dropped."""

MAX_GROUP_OUTBOX_BYTES: Final = 64 << 20
"""The equivalent of `MAX_OUTBOX_BYTES` for cpg, where a single event can be 1 MiB."""

MAX_HANDLES: Final = 256
"""How many iterators and trackers a cmap client may have in total. Creating more fails with NO_RESOURCES."""

BACKLOG: Final = 128
"""The `listen()` backlog."""

MAX_ADDED_KEYS: Final = 10_000
"""The maximum number of keys that clients may add to a node's cmap. Adding more fails with NO_MEMORY."""
