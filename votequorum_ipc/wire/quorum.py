"""The messages of the `quorum` service, from corosync's include/corosync/ipc_quorum.h.

In C, each event ends with a flexible array member that holds one or more lists of node ids. This array starts
before the struct's 4 bytes of trailing padding. corosync computes `size` by adding the size of the array to
the size of the whole struct, so on the wire the padding comes after the array.
"""

import construct as c

from ..types import PROCESSOR_COUNT_MAX
from .fields import RING_ID, CountOf, ListOf, padded
from .layout import FuzzHints, ServiceMessages

MESSAGES = ServiceMessages("quorum")

MODEL_V0 = 0
MODEL_V1 = 1

GETQUORATE = MESSAGES.request("getquorate", 0, c_name="qb_ipc_request_header")
GETQUORATE_RESPONSE = MESSAGES.response("getquorate", 0, *padded("quorate" / c.Int32un))

TRACKSTART = MESSAGES.request("trackstart", 1, *padded("track_flags" / c.Int32un))
TRACKSTART_RESPONSE = MESSAGES.response("trackstart", 1, c_name="qb_ipc_response_header")

TRACKSTOP = MESSAGES.request("trackstop", 2, c_name="qb_ipc_request_header")
TRACKSTOP_RESPONSE = MESSAGES.response("trackstop", 2, c_name="qb_ipc_response_header")

GETTYPE = MESSAGES.request("gettype", 3, c_name="qb_ipc_request_header")
GETTYPE_RESPONSE = MESSAGES.response("gettype", 4, *padded("quorum_type" / c.Int32un))

MODEL_GETTYPE = MESSAGES.request("model_gettype", 4, *padded("model" / c.Int32un), since="3.1.0")
MODEL_GETTYPE_RESPONSE = MESSAGES.response(
    "model_gettype", 5, *padded("quorum_type" / c.Int32un), since="3.1.0"
)

NOTIFICATION = MESSAGES.event(
    "notification",
    3,
    *padded("quorate" / c.Int32sn),
    "ring_seq" / c.Int64un,
    "view_list_entries" / CountOf(c.Int32un, "view_list"),
    "view_list" / ListOf("view_list_entries", c.Int32un, most=PROCESSOR_COUNT_MAX),
    c.Padding(4),
)

V1_QUORUM_NOTIFICATION = MESSAGES.event(
    "v1_quorum_notification",
    6,
    *padded("quorate" / c.Int32sn),
    "ring_id" / RING_ID,
    "view_list_entries" / CountOf(c.Int32un, "view_list"),
    "view_list" / ListOf("view_list_entries", c.Int32un, most=PROCESSOR_COUNT_MAX),
    c.Padding(4),
    since="3.1.0",
)

V1_NODELIST_NOTIFICATION = MESSAGES.event(
    "v1_nodelist_notification",
    7,
    "ring_id" / RING_ID,
    *padded("member_list_entries" / CountOf(c.Int32un, "member_list")),
    *padded("joined_list_entries" / CountOf(c.Int32un, "joined_list")),
    "left_list_entries" / CountOf(c.Int32un, "left_list"),
    "member_list" / ListOf("member_list_entries", c.Int32un, most=PROCESSOR_COUNT_MAX),
    "joined_list" / ListOf("joined_list_entries", c.Int32un, most=PROCESSOR_COUNT_MAX),
    "left_list" / ListOf("left_list_entries", c.Int32un, most=PROCESSOR_COUNT_MAX),
    c.Padding(4),
    since="3.1.0",
)

MESSAGES.fuzz_hints = FuzzHints(probe=GETQUORATE.encode())
