"""A cheap way to call votequorum's getinfo, using only libqb.

For each connection from its C library, corosync zeroes 3 MiB of shared memory, which takes 5 ms of CPU time.
The tests call getinfo very often, so we use libqb's client directly and request smaller buffers.
"""

from __future__ import annotations

import ctypes
import struct

from ..installation import load_library
from .library import CS_OK

_GETINFO = struct.Struct("=i4xi4xI4x")
"""`struct req_lib_votequorum_getinfo`."""
_HEADER = struct.Struct("=i4xi4xi4x")
_INFO = struct.Struct("=9I255s")
_FIELDS = (
    "node_id",
    "node_state",
    "node_votes",
    "node_expected_votes",
    "highest_expected",
    "total_votes",
    "quorum",
    "flags",
    "qdevice_votes",
    "qdevice_name",
)
_SIZE, _MILLISECONDS = 8192, 1000


class _Part(ctypes.Structure):
    _fields_ = (("base", ctypes.c_char_p), ("length", ctypes.c_size_t))


def getinfo() -> dict[str, int | bytes] | None:
    """Return getinfo for the local node, with the same keys as `CVotequorum`, or None on failure."""
    libqb = load_library("libqb.so.100")
    libqb.qb_ipcc_connect.restype = ctypes.c_void_p
    libqb.qb_ipcc_sendv_recv.restype = ctypes.c_ssize_t
    connection = ctypes.c_void_p(libqb.qb_ipcc_connect(b"votequorum", ctypes.c_size_t(_SIZE)))
    if not connection:
        return None
    request, answer = _GETINFO.pack(0, _GETINFO.size, 0), ctypes.create_string_buffer(_SIZE)
    part = _Part(request, len(request))
    try:
        size = libqb.qb_ipcc_sendv_recv(
            connection, ctypes.byref(part), 1, answer, ctypes.c_size_t(_SIZE), _MILLISECONDS
        )
    finally:
        libqb.qb_ipcc_disconnect(connection)
    if size < _HEADER.size or _HEADER.unpack_from(answer)[2] != CS_OK:
        return None
    *numbers, name = _INFO.unpack_from(answer, _HEADER.size)
    return dict(zip(_FIELDS, [*numbers, name.partition(b"\0")[0]], strict=True))
