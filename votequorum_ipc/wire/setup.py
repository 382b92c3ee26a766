"""The handshake messages and shared-memory structures that libqb defines.

Sources: libqb's lib/ipc_int.h (connection request and response), lib/ringbuffer_int.h (the header of a ring),
lib/ringbuffer.c (chunks), lib/ipc_socket.c (the control block). All sizes are for 64-bit Linux.
"""

import construct as c

from .fast_struct import FastStruct
from .fields import CharArray, padded
from .header import RESPONSE_HEADER
from .layout import ServiceMessages

MESSAGES = ServiceMessages("setup")

PATH_MAX = 4096
"""The maximum length of a path on Linux, and the size of the paths in libqb's structures."""

SEM_T_SIZE = 32
"""sizeof(sem_t) on 64-bit glibc and on 64-bit musl."""

AUTHENTICATE = -1
"""QB_IPC_MSG_AUTHENTICATE: the id of both setup messages."""

TRANSPORT_SOCKET = 0
"""QB_IPC_SOCKET: the `connection_type` of the socket transport."""

TRANSPORT_SHM = 1
"""QB_IPC_SHM: the `connection_type` of the shared-memory transport."""

RESPONSE = c.Struct(*RESPONSE_HEADER)
"""The header of every response and event."""

CONNECTION_REQUEST = MESSAGES.request(
    "connection", AUTHENTICATE, *padded("max_msg_size" / c.Int32un), c_name="qb_ipc_connection_request"
)
"""The first message on the setup socket.

The server uses either the requested `max_msg_size` or its own configured size, whichever is larger.
"""

CONNECTION_RESPONSE = MESSAGES.response(
    "connection",
    AUTHENTICATE,
    "connection_type" / c.Int32sn,
    "max_msg_size" / c.Int32un,
    "connection" / c.Int64un,
    "request" / CharArray(PATH_MAX),
    "response" / CharArray(PATH_MAX),
    "event" / CharArray(PATH_MAX),
    c_name="qb_ipc_connection_response",
)
"""The response to the connection request. Its `error` is 0 or a negative errno, not a `cs_error_t`. Clients
ignore `connection`."""

UCRED = FastStruct("pid" / c.Int32sn, "uid" / c.Int32un, "gid" / c.Int32un)
"""The credentials that the kernel attaches to both setup messages. See `struct ucred` in unix(7)."""

DISCONNECT = -3
"""QB_IPC_MSG_DISCONNECT: a request with this id closes the connection."""

REFUSAL = MESSAGES.response("refusal", 0, c_name="qb_ipc_response_header", is_failure=True)
"""corosync's response to a request with an unknown id."""

RING_HEADER = c.Struct(
    "write_pt" / c.Int32un,
    "read_pt" / c.Int32un,
    "word_size" / c.Int32un,
    "hdr_path" / CharArray(PATH_MAX),
    "data_path" / CharArray(PATH_MAX),
    "ref_count" / c.Int32sn,
    "posted_sem" / c.Bytes(SEM_T_SIZE),
    "flow_control" / c.Int32sn,
    c.Padding(8),
)
"""The contents of a ring's header file: a `struct qb_ringbuffer_shared_s`, followed by user data.

The pointers are in 4-byte words. `flow_control` is the user data, which only the request ring uses.
"""

CHUNK_HEADER = c.Struct("size" / c.Int32un, "magic" / c.Int32un)
"""The two-word header of a chunk. `size` is the length of the data in bytes, and `magic` shows whether the
chunk is ready to be read."""

CHUNK_ALLOCATED = 0xA110CED0
CHUNK_COMMITTED = 0xA1A1A1A1
CHUNK_RECLAIMED = 0xD0D0D0D0

_CONTROL = c.Struct("sent" / c.Int32sn, "flow_control" / c.Int32sn)

CONTROL_BLOCK = c.Struct("request" / _CONTROL, "response" / _CONTROL, "event" / _CONTROL)
"""The control file of the socket transport: three `struct ipc_us_control`, 24 bytes in all."""
