"""The messages of the `votequorum` service, from corosync's include/corosync/ipc_votequorum.h.

The header declares node ids as `int` in some requests. Here they are always unsigned, as in the C API.

Two messages have 4 bytes of padding after `extra_info`. In C, that field is a flexible array member that
starts before the struct's trailing padding, but corosync still counts the padding in `size`.
"""

from typing import NamedTuple

import construct as c

from ..types import PROCESSOR_COUNT_MAX, QDEVICE_EXTRA_INFO_MAXSIZE, QDEVICE_MAX_NAME_LEN
from .fields import RING_ID, BytesOf, CharArray, CountOf, ListOf, Tupled, padded
from .layout import FuzzHints, ServiceMessages

MESSAGES = ServiceMessages("votequorum")

_NAME = CharArray(QDEVICE_MAX_NAME_LEN)
_MAX_NODE_LIST_ENTRIES = PROCESSOR_COUNT_MAX + 2
"""The capacity of the node table in votequorum.c. It holds the quorum device and every node seen so far."""


class NodeEntry(NamedTuple):
    """`struct votequorum_node`."""

    nodeid: int
    state: int

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid


_NODE = Tupled(NodeEntry, c.Struct("nodeid" / c.Int32un, "state" / c.Int32un))

STATUS_RESPONSE = MESSAGES.response("status", 0)
"""The response to every request except `getinfo` and `qdevice_get_extra_info`."""

GETINFO = MESSAGES.request("getinfo", 0, *padded("nodeid" / c.Int32un))
GETINFO_RESPONSE = MESSAGES.response(
    "getinfo",
    1,
    "nodeid" / c.Int32un,
    "state" / c.Int32un,
    "votes" / c.Int32un,
    "expected_votes" / c.Int32un,
    "highest_expected" / c.Int32un,
    "total_votes" / c.Int32un,
    "quorum" / c.Int32un,
    "flags" / c.Int32un,
    "qdevice_votes" / c.Int32un,
    "qdevice_name" / _NAME,
    c.Padding(5),
)

SETEXPECTED = MESSAGES.request("setexpected", 1, *padded("expected_votes" / c.Int32un))
SETVOTES = MESSAGES.request("setvotes", 2, "votes" / c.Int32un, "nodeid" / c.Int32un)
TRACKSTART = MESSAGES.request("trackstart", 3, "context" / c.Int64un, *padded("track_flags" / c.Int32un))
TRACKSTOP = MESSAGES.request("trackstop", 4, c_name="req_lib_votequorum_general")
QDEVICE_REGISTER = MESSAGES.request("qdevice_register", 5, *padded("name" / _NAME))
QDEVICE_UNREGISTER = MESSAGES.request("qdevice_unregister", 6, *padded("name" / _NAME))
QDEVICE_UPDATE = MESSAGES.request("qdevice_update", 7, "oldname" / _NAME, "newname" / _NAME, c.Padding(2))

QDEVICE_POLL = MESSAGES.request(
    "qdevice_poll",
    8,
    *padded("name" / _NAME),
    *padded("cast_vote" / c.Int32sn),
    "ring_id" / RING_ID,
)

QDEVICE_MASTER_WINS = MESSAGES.request(
    "qdevice_master_wins", 9, *padded("name" / _NAME), *padded("allow" / c.Int32un)
)

QDEVICE_SET_EXTRA_INFO = MESSAGES.request(
    "qdevice_set_extra_info",
    10,
    "ei_size" / CountOf(c.Int32un, "extra_info"),
    "extra_info" / BytesOf("ei_size", most=QDEVICE_EXTRA_INFO_MAXSIZE),
    c.Padding(4),
    c_name="req_lib_votequorum_set_qdevice_extra_info",
    since="3.2.0",
)

QDEVICE_GET_EXTRA_INFO = MESSAGES.request(
    "qdevice_get_extra_info",
    11,
    *padded("nodeid" / c.Int32un),
    c_name="req_lib_votequorum_get_qdevice_extra_info",
    since="3.2.0",
)
QDEVICE_GET_EXTRA_INFO_RESPONSE = MESSAGES.response(
    "qdevice_get_extra_info",
    6,
    "ei_size" / CountOf(c.Int32un, "extra_info"),
    "extra_info" / BytesOf("ei_size", most=QDEVICE_EXTRA_INFO_MAXSIZE),
    c.Padding(4),
    c_name="res_lib_votequorum_get_qdevice_extra_info",
    since="3.2.0",
)

QUORUM_NOTIFICATION = MESSAGES.event(
    "quorum_notification",
    3,
    *padded("quorate" / c.Int32un),
    "context" / c.Int64un,
    *padded("node_list_entries" / CountOf(c.Int32un, "node_list")),
    "node_list" / ListOf("node_list_entries", _NODE, most=_MAX_NODE_LIST_ENTRIES),
)

EXPECTEDVOTES_NOTIFICATION = MESSAGES.event(
    "expectedvotes_notification", 4, "context" / c.Int64un, *padded("expected_votes" / c.Int32un)
)

NODELIST_NOTIFICATION = MESSAGES.event(
    "nodelist_notification",
    5,
    "context" / c.Int64un,
    "ring_id" / RING_ID,
    *padded("node_list_entries" / CountOf(c.Int32un, "node_list")),
    "node_list" / ListOf("node_list_entries", c.Int32un, most=PROCESSOR_COUNT_MAX),
)

QDEVICE_EXTRA_INFO_NOTIFICATION = MESSAGES.event(
    "qdevice_extra_info_notification",
    7,
    "context" / c.Int64un,
    *padded("nodeid" / c.Int32un),
    *padded("ei_size" / CountOf(c.Int32un, "extra_info")),
    "extra_info" / BytesOf("ei_size", most=QDEVICE_EXTRA_INFO_MAXSIZE),
    since="3.2.0",
)

MESSAGES.fuzz_hints = FuzzHints(probe=GETINFO.encode(nodeid=0))
