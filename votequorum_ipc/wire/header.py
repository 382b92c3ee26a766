"""The header at the start of every libqb message (qb/qbipc_common.h)."""

from __future__ import annotations

import struct
from typing import Final

import construct as c

from ..errors import MessageError
from .fields import padded, struct_format

CS_OK: Final = 1
"""The value that corosync puts in a response's `error` field when the request succeeded."""

REQUEST_HEADER: Final = (*padded("id" / c.Int32sn), *padded("size" / c.Int32sn))
"""`struct qb_ipc_request_header`: 16 bytes. `size` includes the header."""

RESPONSE_HEADER: Final = (*REQUEST_HEADER, *padded("error" / c.Int32sn))
"""`struct qb_ipc_response_header`: 24 bytes. In corosync's messages, `error` is a `cs_error_t`."""

ID_AND_SIZE: Final = struct.Struct(struct_format(c.Struct(*REQUEST_HEADER)))
_ID: Final = struct.Struct(struct_format(c.Struct(REQUEST_HEADER[0])))
_ID_SIZE_AND_ERROR: Final = struct.Struct(struct_format(c.Struct(*RESPONSE_HEADER)))


def message_id(data: bytes) -> int:
    """Return the id of any message.

    Raises:
        MessageError: If `data` is too short to hold an id.
    """
    if len(data) < _ID.size:
        raise MessageError(f"expected at least {_ID.size} bytes, got {len(data)}", field="message.id")
    id_: int = _ID.unpack_from(data)[0]
    return id_


def pad_request(request: bytes, size: int) -> bytes:
    """Return `request`, padded with zeros to `size` bytes."""
    header = ID_AND_SIZE.pack(message_id(request), size)
    return (header + request[len(header) :]).ljust(size, b"\0")


def reply_error(data: bytes) -> int:
    """Return the `error` field of any response or event: 1 (CS_OK) or another `cs_error_t`.

    Check this field before the id, because corosync rejects an unknown request by sending a bare header whose
    id is 0.

    Raises:
        MessageError: If `data` is shorter than a response header, or its length differs from `size`.
    """
    try:
        _, size, error = _ID_SIZE_AND_ERROR.unpack_from(data)
    except struct.error:
        reason = f"expected at least {_ID_SIZE_AND_ERROR.size} bytes, got {len(data)}"
        raise MessageError(reason, field="response.size") from None
    if size != len(data):
        raise MessageError(f"header says {size} bytes, got {len(data)}", field="response.size")
    code: int = error
    return code
