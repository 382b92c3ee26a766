"""Messages in words, for logs and people.

Strategy: a field is its name and its value, "nodeid 1". Tables list the fields and the messages that read
better in another way, and the fields that say nothing to people. Texts are quoted as in Python, so that no
peer sends control characters to a terminal.
"""

from __future__ import annotations

import enum
import errno
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from ..errors import CsErrorCode, MessageError
from ..types import InfoFlags, NodeState, QuorumType, ShutdownFlags, TrackFlags, TrackType
from ..wire import Layout, reply_error
from ..wire.values import decode_value

__all__ = ["changes", "describe"]

_CHANGES: Final = frozenset(
    f"{name} request"
    for name in (
        *("setexpected", "setvotes"),
        *("qdevice_register", "qdevice_unregister", "qdevice_update", "qdevice_master_wins"),
        *("qdevice_set_extra_info", "set", "delete", "adjust_int", "join", "leave"),
        *("killnode", "tryshutdown", "replytoshutdown", "reload_config", "reopen_log_files", "ringreenable"),
    )
)

_MOST_BYTES: Final = 40
"""The most bytes to show. Of longer data, only the size and the first text are shown, which distinguishes
Pacemaker's messages."""

_TEXT: Final = re.compile(rb"[ -~]{12,60}")


def changes(message: Layout) -> bool:
    """Whether a message is a request that changes something in the cluster or at a node."""
    return message.title in _CHANGES


def describe(message: Layout, data: bytes) -> str:
    """Describe a message.

    A request is "getinfo(nodeid 1)", and its response "OK, quorate, 3 of 4 votes" or the name of an error,
    such as "NOT_EXIST". An event is "expectedvotes_notification: expected votes 4". Invalid bytes do not
    raise an error.
    """
    kind = message.title.rpartition(" ")[2]
    try:
        if kind == "response" and (error := reply_error(data)) not in (0, CsErrorCode.OK):
            return error_name(error)
        said = ", ".join(filter(None, _said(message, message.decode(data))))
    except MessageError as error:
        return f"malformed: {error}"
    if kind == "request":
        return f"{message.name}({said})"
    if kind == "response":
        return f"OK, {said}" if said else "OK"
    return f"{message.name}: {said}"


def error_name(error: int) -> str:
    """Return the name of an error: a `cs_error_t`, or a negative errno in the response to a connection
    request."""
    try:
        return CsErrorCode(error).name
    except ValueError:
        return errno.errorcode.get(-error, f"error {error}")


def _said(message: Layout, fields: Any) -> list[str]:
    if message.title in _MESSAGES:
        return [_MESSAGES[message.title](fields)]
    return [
        _FIELDS[name](value) if name in _FIELDS else f"{name.replace('_', ' ')} {_shown(value)}"
        for name, value in fields._asdict().items()
    ]


def _shown(value: Any) -> str:
    if isinstance(value, bytes) and len(value) > _MOST_BYTES:
        text = _TEXT.search(value)
        return f"{len(value)} bytes" + (f" with {text[0].decode()!r}" if text else "")
    return repr(value)


def _quorate(quorate: int) -> str:
    return "quorate" if quorate else "not quorate"


def _value(type_: int, raw: bytes) -> str:
    """Describe a value of cmap."""
    return _shown(decode_value(type_, raw)) if raw else "nothing"


def _named(kind: type[enum.IntEnum | enum.IntFlag]) -> Callable[[int], str]:
    def name(number: int) -> str:
        try:
            return kind(number).name or str(number)
        except ValueError:
            return str(number)

    return name


def _nodes(what: str) -> Callable[[Any], str]:
    """Return a function that lists nodes, nodes with their states, or processes. An empty list becomes ""."""
    return lambda items: f"{what} {' '.join(map(_node, items))}" if items else ""


def _node(item: int | tuple[int, ...]) -> str:
    match item:
        case (0, _):
            return "device"
        case (nodeid, state):
            return str(nodeid) if state == NodeState.MEMBER else f"{nodeid} ({NodeState(state).name})"
        case (nodeid, pid, _):
            return f"{nodeid}:{pid}"
    return str(item)


_FIELDS: Final[Mapping[str, Callable[[Any], str]]] = {
    **dict.fromkeys(
        ("error", "context", "guarantee", "reason_length", "value_len", "version", "model"), lambda _: ""
    ),
    **dict.fromkeys(("iter_handle", "iteration_handle", "track_handle", "track_inst_handle"), lambda _: ""),
    **dict.fromkeys(("connection", "connection_type", "link_status", "interfaces", "addrs"), lambda _: ""),
    **dict.fromkeys(("name", "key_name", "group_name", "group", "prefix", "message"), _shown),
    "quorate": _quorate,
    "ring_id": lambda ring_id: f"ring {ring_id}",
    "track_flags": _named(TrackFlags),
    "track_type": _named(TrackType),
    "quorum_type": _named(QuorumType),
    "node_list": _nodes("nodes"),
    "view_list": _nodes("nodes"),
    "member_list": _nodes("members"),
    "joined_list": _nodes("joined"),
    "left_list": _nodes("left"),
}
"""Fields that are shown in a special way, or not at all."""

_MESSAGES: Final[Mapping[str, Callable[[Any], str]]] = {
    "getinfo response": lambda info: (
        f"{_quorate(info.flags & InfoFlags.QUORATE)}, {info.total_votes} of {info.expected_votes} votes"
    ),
    "set request": lambda key: f"{key.key_name!r}, {_value(key.type, key.value)}",
    "get response": lambda key: (
        _value(key.type, key.value[: key.value_len]) if key.value else f"{key.value_len} bytes long"
    ),
    "notify_callback event": lambda key: (
        f"{key.key_name!r} was {_value(key.old_value_type, key.old_value)}, "
        f"is {_value(key.new_value_type, key.new_value)}"
    ),
    "tryshutdown request": lambda request: _named(ShutdownFlags)(request.flags),
    "testshutdown event": lambda event: _named(ShutdownFlags)(event.flags),
}
"""Messages whose fields are described together."""
