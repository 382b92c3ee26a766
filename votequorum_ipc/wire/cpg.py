"""The messages of the `cpg` (closed process group) service, from corosync's include/corosync/ipc_cpg.h.

This service has a few quirks:

- A response does not always have the same id as its request, and `mcast` gets no response at all.
- The `mcast` and `partial_mcast` requests start with a response header instead of a request header.
- In `totem_confchg_callback`, `member_list` directly follows its count. The C struct's trailing padding comes
  after the list.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import construct as c

from ..types import PROCESSOR_COUNT_MAX
from .fast_struct import FastStruct
from .fields import RING_ID, BytesOf, CountOf, ListOf, MarCpgName, Tupled, padded
from .layout import FuzzHints, ServiceMessages

MESSAGES = ServiceMessages("cpg")

MAX_MSG_SIZE: Final = 1 << 20
"""The maximum message size that the C library requests when it connects (IPC_REQUEST_SIZE)."""

AGREED: Final = 2
"""CPG_TYPE_AGREED, a value for `guarantee`. corosync ignores that field and always uses agreed order."""

DELIVER_INITIAL_TOTEM_CONF: Final = 1
"""CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF, a value for the `flags` of a join request."""

# The values of a fragment's `type` field (LIBCPG_PARTIAL_*).
PARTIAL_FIRST: Final = 1
PARTIAL_CONTINUED: Final = 2
PARTIAL_LAST: Final = 3

ITERATION_NAME_ONLY: Final = 1
"""CPG_ITERATION_NAME_ONLY: list each group once. The node id and pid are 0."""

ITERATION_ONE_GROUP: Final = 2
"""CPG_ITERATION_ONE_GROUP: list each member of the named group."""

ITERATION_ALL: Final = 3
"""CPG_ITERATION_ALL: list each member of each group."""

GROUP_NAME = MarCpgName()


class MarCpgAddress(NamedTuple):
    """A group member, as it appears in a membership list (`mar_cpg_address_t`)."""

    nodeid: int
    pid: int
    reason: int

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid


ADDRESS = FastStruct(
    *padded("nodeid" / c.Int32un),
    *padded("pid" / c.Int32un),
    *padded("reason" / c.Int32un),
)
_ADDRESS = Tupled(MarCpgAddress, ADDRESS)

JOIN = MESSAGES.request(
    "join",
    0,
    "group_name" / GROUP_NAME,
    *padded("pid" / c.Int32un),
    *padded("flags" / c.Int32un),
)
JOIN_RESPONSE = MESSAGES.response("join", 0)

LEAVE = MESSAGES.request("leave", 1, "group_name" / GROUP_NAME, *padded("pid" / c.Int32un))
LEAVE_RESPONSE = MESSAGES.response("leave", 1)

MCAST = MESSAGES.request(
    "mcast",
    2,
    c.Padding(8),
    *padded("guarantee" / c.Int32un),
    *padded("msglen" / CountOf(c.Int32un, "message")),
    "message" / BytesOf("msglen", most=MAX_MSG_SIZE),
    is_answered=False,
)

MEMBERSHIP = MESSAGES.request("membership", 3, "group_name" / GROUP_NAME, c_name="req_lib_cpg_membership_get")
MEMBERSHIP_RESPONSE = MESSAGES.response(
    "membership",
    3,
    *padded("member_count" / c.Int32un),
    "member_list" / c.Bytes(PROCESSOR_COUNT_MAX * ADDRESS.sizeof()),
    c_name="res_lib_cpg_membership_get",
)
"""`member_list` is an array of `ADDRESS` structs. It always has `PROCESSOR_COUNT_MAX` entries, but only the
first `member_count` are valid, and their `reason` is uninitialized."""

LOCAL_GET = MESSAGES.request("local_get", 4)
LOCAL_GET_RESPONSE = MESSAGES.response("local_get", 7, *padded("local_nodeid" / c.Int32un))

ITERATION_INITIALIZE = MESSAGES.request(
    "iteration_initialize",
    5,
    "group_name" / c.Bytes(GROUP_NAME.sizeof()),
    *padded("iteration_type" / c.Int32un),
    c_name="req_lib_cpg_iterationinitialize",
)
"""`group_name` is a `mar_cpg_name_t`. The C library only initializes it for `ITERATION_ONE_GROUP`."""
ITERATION_INITIALIZE_RESPONSE = MESSAGES.response(
    "iteration_initialize", 9, "iteration_handle" / c.Int64un, c_name="res_lib_cpg_iterationinitialize"
)

ITERATION_NEXT = MESSAGES.request(
    "iteration_next", 6, "iteration_handle" / c.Int64un, c_name="req_lib_cpg_iterationnext"
)
ITERATION_NEXT_RESPONSE = MESSAGES.response(
    "iteration_next",
    10,
    "group" / GROUP_NAME,
    "nodeid" / c.Int32un,
    "pid" / c.Int32un,
    c_name="res_lib_cpg_iterationnext",
)

ITERATION_FINALIZE = MESSAGES.request(
    "iteration_finalize", 7, "iteration_handle" / c.Int64un, c_name="req_lib_cpg_iterationfinalize"
)
ITERATION_FINALIZE_RESPONSE = MESSAGES.response(
    "iteration_finalize", 11, c_name="res_lib_cpg_iterationfinalize"
)

FINALIZE = MESSAGES.request("finalize", 8)
FINALIZE_RESPONSE = MESSAGES.response("finalize", 12)

PARTIAL_MCAST = MESSAGES.request(
    "partial_mcast",
    12,
    c.Padding(8),
    *padded("guarantee" / c.Int32un),
    *padded("msglen" / c.Int32un),
    *padded("fraglen" / CountOf(c.Int32un, "message")),
    *padded("type" / c.Int32un),
    "message" / BytesOf("fraglen", most=MAX_MSG_SIZE),
)
"""Sends one fragment of a large message. `msglen` is the length of the whole message."""
PARTIAL_MCAST_RESPONSE = MESSAGES.response("partial_mcast", 18, c_name="res_lib_cpg_partial_send")

CONFCHG_CALLBACK = MESSAGES.event(
    "confchg_callback",
    4,
    "group_name" / GROUP_NAME,
    *padded("member_list_entries" / CountOf(c.Int32un, "member_list")),
    *padded("joined_list_entries" / CountOf(c.Int32un, "joined_list")),
    *padded("left_list_entries" / CountOf(c.Int32un, "left_list")),
    "member_list" / ListOf("member_list_entries", _ADDRESS, most=PROCESSOR_COUNT_MAX),
    "left_list" / ListOf("left_list_entries", _ADDRESS, most=PROCESSOR_COUNT_MAX),
    "joined_list" / ListOf("joined_list_entries", _ADDRESS, most=PROCESSOR_COUNT_MAX),
)

DELIVER_CALLBACK = MESSAGES.event(
    "deliver_callback",
    5,
    "group_name" / GROUP_NAME,
    *padded("msglen" / CountOf(c.Int32un, "message")),
    *padded("nodeid" / c.Int32un),
    *padded("pid" / c.Int32un),
    "message" / BytesOf("msglen", most=MAX_MSG_SIZE),
    has_error=False,
)

TOTEM_CONFCHG_CALLBACK = MESSAGES.event(
    "totem_confchg_callback",
    13,
    "ring_id" / RING_ID,
    "member_list_entries" / CountOf(c.Int32un, "member_list"),
    "member_list" / ListOf("member_list_entries", c.Int32un, most=PROCESSOR_COUNT_MAX),
    c.Padding(4),
)

PARTIAL_DELIVER_CALLBACK = MESSAGES.event(
    "partial_deliver_callback",
    17,
    "group_name" / GROUP_NAME,
    *padded("msglen" / c.Int32un),
    *padded("fraglen" / CountOf(c.Int32un, "message")),
    *padded("nodeid" / c.Int32un),
    *padded("pid" / c.Int32un),
    *padded("type" / c.Int32un),
    "message" / BytesOf("fraglen", most=MAX_MSG_SIZE),
    has_error=False,
)

MESSAGES.fuzz_hints = FuzzHints(probe=LOCAL_GET.encode())
