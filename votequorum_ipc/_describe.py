"""One-line, human-readable descriptions of messages, for logs and `trace`.

By default, a field is shown as its name and value, such as "nodeid 1". The tables at the end of this module
hide some fields and define custom formats for others. Strings are shown with `repr`, so that a peer cannot
send control characters to the terminal.
"""

from __future__ import annotations

import enum
import errno
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from .errors import CsErrorCode, MessageError
from .types import QDEVICE_NODEID, InfoFlags, NodeState, QuorumType, ShutdownFlags, TrackFlags, TrackType
from .wire import Kind, Layout, cfg, cmap, cpg, message_id, reply_error, votequorum
from .wire.values import decode_value

__all__ = ["changes", "describe"]

_MUTATING_REQUESTS: Final = frozenset(
    {
        # votequorum
        "setexpected",
        "setvotes",
        "qdevice_register",
        "qdevice_unregister",
        "qdevice_update",
        "qdevice_master_wins",
        "qdevice_set_extra_info",
        # cmap
        "set",
        "delete",
        "adjust_int",
        # cpg
        "join",
        "leave",
        # cfg
        "killnode",
        "tryshutdown",
        "replytoshutdown",
        "reload_config",
        "reopen_log_files",
        "ringreenable",
    }
)

_MAX_SHOWN_BYTES: Final = 40
"""The maximum number of bytes that we show in full.

For longer data, we show the size and the first match of `_ASCII_STRING`. That is enough to identify
Pacemaker's messages.
"""

_ASCII_STRING: Final = re.compile(rb"[ -~]{12,60}")


def changes(message: Layout) -> bool:
    """Return whether `message` is a request that modifies the state of the cluster or of a node."""
    return message.kind is Kind.REQUEST and message.name in _MUTATING_REQUESTS


def describe(message: Layout, data: bytes) -> str:
    """Describe a message in one line.

    Args:
        message: The layout of the message.
        data: The bytes of the message. If they are malformed, the description says so. No error is raised.

    Returns:
        A string such as "getinfo(nodeid 1)" for a request, "OK, quorate, 3 of 4 votes" or "NOT_EXIST" for a
        response, and "expectedvotes_notification: expected votes 4" for an event.
    """
    try:
        if message.kind is Kind.RESPONSE and reply_error(data) not in (0, CsErrorCode.OK):
            return error_name(reply_error(data))
        fields = _describe_fields(message, message.decode(data))
    except MessageError as error:
        return f"malformed: {error}"
    if message.kind is Kind.REQUEST:
        return f"{message.name}({fields})"
    if message.kind is Kind.EVENT:
        return f"{message.name}: {fields}"
    if fields:
        return f"OK, {fields}"
    return "OK"


def describe_opaque(data: bytes) -> str:
    """Describe a message whose layout is unknown, such as "id 7, 58 bytes with 'some readable text'"."""
    try:
        return f"id {message_id(data)}, {_summarize_bytes(data)}"
    except MessageError as error:
        return f"malformed: {error}"


def error_name(error: int) -> str:
    """Return the name of a `cs_error_t`, or of the negative errno in a connection response."""
    try:
        return CsErrorCode(error).name
    except ValueError:
        return errno.errorcode.get(-error, f"error {error}")


def _describe_fields(message: Layout, fields: Any) -> str:
    if message in _MESSAGE_FORMATTERS:
        return _MESSAGE_FORMATTERS[message](fields)
    descriptions = []
    for name, value in fields._asdict().items():
        if name in _FIELD_FORMATTERS:
            descriptions.append(_FIELD_FORMATTERS[name](value))
        elif name not in _HIDDEN_FIELDS and name != message._header.error:
            descriptions.append(f"{name.replace('_', ' ')} {_format_value(value)}")
    return ", ".join(filter(None, descriptions))


def _format_value(value: Any) -> str:
    if not isinstance(value, bytes) or len(value) <= _MAX_SHOWN_BYTES:
        return repr(value)
    return _summarize_bytes(value)


def _summarize_bytes(value: bytes) -> str:
    text = _ASCII_STRING.search(value)
    if text:
        return f"{len(value)} bytes with {text[0].decode()!r}"
    return f"{len(value)} bytes"


def _format_quorate(quorate: int) -> str:
    return "quorate" if quorate else "not quorate"


def _format_cmap_value(value_type: int, raw: bytes) -> str:
    if not raw:
        return "empty"
    return _format_value(decode_value(value_type, raw))


def _format_enum(enum_class: type[enum.IntEnum | enum.IntFlag], number: int) -> str:
    try:
        return enum_class(number).name or str(number)
    except ValueError:
        return str(number)


def _format_list(label: str, items: Sequence[int | tuple[int, ...]]) -> str:
    """Format a list of node ids, (node id, state) pairs or cpg members. Return "" if the list is empty."""
    if not items:
        return ""
    return f"{label} {' '.join(map(_format_list_item, items))}"


def _format_list_item(item: int | tuple[int, ...]) -> str:
    match item:
        case (nodeid, _) if nodeid == QDEVICE_NODEID:
            return "device"
        case (nodeid, NodeState.MEMBER):
            return str(nodeid)
        case (nodeid, state):
            return f"{nodeid} ({_format_enum(NodeState, state)})"
        case (nodeid, pid, _):
            return f"{nodeid}:{pid}"
    return str(item)


def _format_getinfo_response(info: Any) -> str:
    quorate = _format_quorate(info.flags & InfoFlags.QUORATE)
    return f"{quorate}, {info.total_votes} of {info.expected_votes} votes"


def _format_set_request(request: Any) -> str:
    return f"{request.key_name!r}, {_format_cmap_value(request.type, request.value)}"


def _format_get_response(response: Any) -> str:
    if not response.value:  # The client only queried the length.
        return f"{response.value_len} bytes long"
    return _format_cmap_value(response.type, response.value[: response.value_len])


def _format_key_change(event: Any) -> str:
    old = _format_cmap_value(event.old_value_type, event.old_value)
    new = _format_cmap_value(event.new_value_type, event.new_value)
    return f"{event.key_name!r} was {old}, is {new}"


def _format_membership_response(response: Any) -> str:
    count = response.member_count
    if count * cpg.ADDRESS.sizeof() > len(response.member_list):
        raise MessageError(f"{count} members do not fit in the list", field="membership.member_count")
    members = cpg.ADDRESS[count].parse(response.member_list)
    return _format_list("members", [(each.nodeid, each.pid, each.reason) for each in members]) or "no members"


def _format_shutdown(message: Any) -> str:
    return _format_enum(ShutdownFlags, message.flags)


_HIDDEN_FIELDS: Final = frozenset(
    {
        "addrs",
        "connection",
        "connection_type",
        "context",
        "guarantee",
        "interfaces",
        "iter_handle",
        "iteration_handle",
        "link_status",
        "model",
        "reason_length",
        "track_handle",
        "track_inst_handle",
        "value_len",
        "version",
    }
)

_FIELD_FORMATTERS: Final[Mapping[str, Callable[[Any], str]]] = {
    "name": _format_value,
    "key_name": _format_value,
    "group_name": _format_value,
    "group": _format_value,
    "prefix": _format_value,
    "message": _format_value,
    "quorate": _format_quorate,
    "ring_id": "ring {}".format,
    "track_flags": partial(_format_enum, TrackFlags),
    "track_type": partial(_format_enum, TrackType),
    "quorum_type": partial(_format_enum, QuorumType),
    "node_list": partial(_format_list, "nodes"),
    "view_list": partial(_format_list, "nodes"),
    "member_list": partial(_format_list, "members"),
    "joined_list": partial(_format_list, "joined"),
    "left_list": partial(_format_list, "left"),
}
"""Custom formatters, keyed by field name. We don't prefix their output with the field name."""

_MESSAGE_FORMATTERS: Final[Mapping[Layout, Callable[[Any], str]]] = {
    votequorum.GETINFO_RESPONSE: _format_getinfo_response,
    cmap.SET: _format_set_request,
    cmap.GET_RESPONSE: _format_get_response,
    cmap.NOTIFY_CALLBACK: _format_key_change,
    cfg.TRYSHUTDOWN: _format_shutdown,
    cfg.TESTSHUTDOWN: _format_shutdown,
    cpg.MEMBERSHIP_RESPONSE: _format_membership_response,
}
"""Custom formatters for messages that can't be shown field by field."""
