"""The messages of the `cfg` service, from corosync's include/corosync/ipc_cfg.h and cfg.h."""

import construct as c

from .fast_struct import FastStruct
from .fields import CharArray, RestOfMessage, padded
from .layout import FuzzHints, ServiceMessages
from .measured import ExplicitCount

MESSAGES = ServiceMessages("cfg")

ADDRESS_LENGTH = 16
"""The size of an address in bytes (TOTEMIP_ADDRLEN). An IPv4 address uses the first 4."""

# In C, the next six constants have the prefix CFG_.
MAX_LINKS = 8
MAX_HOST_LEN = 256
MAX_INTERFACES = 16
INTERFACE_NAME_MAX_LEN = 128
INTERFACE_STATUS_MAX_LEN = 512
NODE_STATUS_V1 = 1
"""The version of the node status struct. corosync defines no other version."""

REASON_LENGTH = 256
"""The size of the `reason` field in a `killnode` request, in bytes (CS_MAX_NAME_LENGTH)."""

INTERFACES = FastStruct(
    "interface_name" / c.Array(MAX_INTERFACES, CharArray(INTERFACE_NAME_MAX_LEN)),
    "interface_status" / c.Array(MAX_INTERFACES, CharArray(INTERFACE_STATUS_MAX_LEN)),
)
"""The two arrays in `struct res_lib_cfg_ringstatusget` (10,240 bytes in total)."""

RINGSTATUSGET = MESSAGES.request("ringstatusget", 0)
RINGSTATUSGET_RESPONSE = MESSAGES.response(
    "ringstatusget", 0, *padded("interface_count" / c.Int32un), "interfaces" / c.Bytes(INTERFACES.sizeof())
)
"""`interfaces` has the layout `INTERFACES`, but only its first `interface_count` entries are initialized."""

RINGREENABLE = MESSAGES.request("ringreenable", 1)
RINGREENABLE_RESPONSE = MESSAGES.response("ringreenable", 1)

KILLNODE = MESSAGES.request(
    "killnode",
    2,
    *padded("nodeid" / c.Int32un),
    "reason_length" / ExplicitCount(c.Int16un, "reason"),
    "reason" / CharArray(REASON_LENGTH),
    c.Padding(6),
)
"""The reason is a `cs_name_t`, in which the string follows the length with no padding."""
KILLNODE_RESPONSE = MESSAGES.response("killnode", 8)

TRYSHUTDOWN = MESSAGES.request("tryshutdown", 3, *padded("flags" / c.Int32un))
TRYSHUTDOWN_RESPONSE = MESSAGES.response("tryshutdown", 9)

REPLYTOSHUTDOWN = MESSAGES.request("replytoshutdown", 4, *padded("response" / c.Int32un))
REPLYTOSHUTDOWN_RESPONSE = MESSAGES.response("replytoshutdown", 13)

GET_NODE_ADDRS = MESSAGES.request("get_node_addrs", 5, *padded("nodeid" / c.Int32un))
GET_NODE_ADDRS_RESPONSE = MESSAGES.response(
    "get_node_addrs",
    11,
    "family" / c.Int32un,
    "num_addrs" / ExplicitCount(c.Int32un, "addrs"),
    "addrs" / RestOfMessage(most=MAX_LINKS * ADDRESS_LENGTH),
)
"""`addrs` holds `num_addrs` addresses of `ADDRESS_LENGTH` bytes each. `family` is AF_INET or AF_INET6."""

LOCAL_GET = MESSAGES.request("local_get", 6)
LOCAL_GET_RESPONSE = MESSAGES.response("local_get", 12, *padded("local_nodeid" / c.Int32un))

RELOAD_CONFIG = MESSAGES.request("reload_config", 7)
RELOAD_CONFIG_RESPONSE = MESSAGES.response("reload_config", 14)

REOPEN_LOG_FILES = MESSAGES.request("reopen_log_files", 8, since="3.0.0")
REOPEN_LOG_FILES_RESPONSE = MESSAGES.response("reopen_log_files", 15, since="3.0.0")

LINK_STATUS = FastStruct(
    "enabled" / c.Int8un,
    "connected" / c.Int8un,
    "dynconnected" / c.Int8un,
    c.Padding(1),
    "mtu" / c.Int32un,
    "src_ipaddr" / CharArray(MAX_HOST_LEN),
    "dst_ipaddr" / CharArray(MAX_HOST_LEN),
)
"""`struct corosync_knet_link_status_v1`: 520 bytes."""

NODESTATUSGET = MESSAGES.request(
    "nodestatusget", 9, *padded("nodeid" / c.Int32un), *padded("version" / c.Int32un), since="3.1.1"
)
NODESTATUSGET_RESPONSE = MESSAGES.response(
    "nodestatusget",
    16,
    "version" / c.Int32un,
    "nodeid" / c.Int32un,
    "reachable" / c.Int8un,
    "remote" / c.Int8un,
    "external" / c.Int8un,
    "onwire_min" / c.Int8un,
    "onwire_max" / c.Int8un,
    "onwire_ver" / c.Int8un,
    c.Padding(2),
    "link_status" / c.Bytes(MAX_LINKS * LINK_STATUS.sizeof()),
    c_name="res_lib_cfg_nodestatusget_v1",
    since="3.1.1",
)
"""`link_status` is an array of `LINK_STATUS` structs. It always has `MAX_LINKS` entries."""
NODESTATUSGET_ERROR = MESSAGES.response(
    "nodestatusget error",
    16,
    *padded("version" / c.Int32un),
    c_name="res_lib_cfg_nodestatusget_version",
    is_failure=True,
)
"""The error response to `nodestatusget`. It has the same id as the normal response, but is shorter."""

TRACKSTART = MESSAGES.request("trackstart", 10, *padded("track_flags" / c.Int8un), since="3.1.1")
TRACKSTART_RESPONSE = MESSAGES.response("trackstart", 2, since="3.1.1")

TRACKSTOP = MESSAGES.request("trackstop", 11, since="3.1.1")
TRACKSTOP_RESPONSE = MESSAGES.response("trackstop", 3, since="3.1.1")

TESTSHUTDOWN = MESSAGES.event("testshutdown", 10, *padded("flags" / c.Int32un))
"""The header's `error` is CS_ERR_TIMEOUT if the shutdown was cancelled because a client did not reply."""

MESSAGES.fuzz_hints = FuzzHints(probe=LOCAL_GET.encode(), exclude=[KILLNODE, TRYSHUTDOWN])
