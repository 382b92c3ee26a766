"""A hand-written parser for some responses and events of four services, with one optional bug at a time.

It follows the specification, and shares no code with `votequorum_ipc.wire`.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Final

Fields = dict[str, Any]

MAX_NODES: Final = 384
NODE_STATES: Final = {1: "member", 2: "dead", 3: "leaving"}


class ParseError(Exception):
    """The message is malformed."""


class Reader:
    """Reads the fields of one message in order."""

    def __init__(self, data: bytes, bug: str) -> None:
        self.data = data
        self.bug = bug
        self.offset = 0

    def take(self, size: int) -> bytes:
        if self.offset + size > len(self.data):
            raise ParseError("truncated message")
        self.offset += size
        return self.data[self.offset - size : self.offset]

    def unpack(self, codes: str) -> tuple[Any, ...]:
        return struct.unpack(f"={codes}", self.take(struct.calcsize(f"={codes}")))

    def number(self, codes: str) -> int:
        [value] = self.unpack(codes)
        return int(value)

    def header(self) -> tuple[int, int]:
        """Return the id and the error."""
        if self.bug == "short-header" and len(self.data) >= 16:
            id_, size, error = struct.unpack_from("=i4xi4xi4x", self.data)
            self.offset = 24
        elif self.bug == "wide-size":
            id_, size, error = self.unpack("i4xqi4x")
        elif self.bug == "unsigned-error":
            id_, size, error = self.unpack("i4xi4xI4x")
        else:
            id_, size, error = self.unpack("i4xi4xi4x")
        if self.bug == "asserted-size":
            assert size == len(self.data)
        if size != len(self.data):
            raise ParseError("wrong size")
        return id_, error

    def ring_id(self) -> tuple[int, ...]:
        if self.bug == "narrow-sequence":
            return self.unpack("I4xI4x")
        if self.bug == "wide-ring-node":
            return self.unpack("QQ")
        return self.unpack("I4xQ")

    def node_ids(self, count: int) -> tuple[int, ...]:
        if self.bug == "trusted-count":
            self.offset += 4 * count
            return struct.unpack_from(f"={count}I", self.data, self.offset - 4 * count)
        if count > MAX_NODES or (self.bug == "limit-off-by-one" and count == MAX_NODES):
            raise ParseError("too many nodes")
        node_ids = self.unpack(f"{count}i" if self.bug == "signed-node-id" else f"{count}I")
        if self.bug == "merged-duplicates":
            return tuple(dict.fromkeys(node_ids))
        if self.bug == "zero-ends-list" and 0 in node_ids:
            return node_ids[: node_ids.index(0)]
        return node_ids

    def text(self, raw: bytes) -> str:
        if self.bug == "strict-utf-8":
            return raw.decode()
        if self.bug == "ascii-name":
            return raw.decode("ascii", "surrogateescape")
        text = raw.decode("utf-8", "surrogateescape")
        if self.bug == "stripped-name":
            return text.strip()
        return text

    def device_name(self) -> str:
        """Read a `char[255]`."""
        raw = self.take(255)
        if self.bug == "unchecked-terminator":
            return self.text(raw[: raw.index(0)])
        if 0 not in raw or (self.bug == "terminator-must-be-last" and raw[-1] != 0):
            raise ParseError("unterminated name")
        if self.bug == "stripped-nuls":
            return self.text(raw.rstrip(b"\0"))
        return self.text(raw.partition(b"\0")[0])

    def key_name(self) -> str:
        """Read a `mar_name_t`."""
        codes = "I4x256s" if self.bug == "wide-name-length" else "H6x256s"
        length, raw = self.unpack(codes)
        if length > 256 or (self.bug == "longest-key" and length >= 255):
            raise ParseError("key name too long")
        if self.bug == "deleted-nuls":
            return self.text(raw.replace(b"\0", b""))
        return self.text(raw[:length].partition(b"\0")[0])

    def group_name(self) -> str:
        """Read a `mar_cpg_name_t`."""
        length, raw = self.unpack("I4x128s")
        if length > 128 or (self.bug == "longest-group" and length == 128):
            raise ParseError("group name too long")
        if self.bug == "ignored-group-length":
            return self.text(raw.partition(b"\0")[0])
        if self.bug == "nul-ends-group":
            return self.text(raw[:length].partition(b"\0")[0])
        return self.text(raw[:length])

    def payload(self, size: int) -> bytes:
        payload = self.take(size)
        if self.bug == "empty-payload":
            return self.data[-size:]
        if self.bug == "stripped-payload":
            return payload.rstrip(b"\0")
        if self.bug == "nul-ends-payload":
            return payload.partition(b"\0")[0]
        return payload


def _getquorate(reader: Reader) -> Fields:
    return {"quorate": reader.number("I4x")}


def _notification(reader: Reader) -> Fields:
    quorate, ring_seq, count = reader.unpack("i4xQI")
    if reader.bug == "count-from-size":
        count = (len(reader.data) - reader.offset) // 4
    view_list = reader.node_ids(count)
    reader.take(4)
    return {"quorate": quorate, "ring_seq": ring_seq, "view_list": view_list}


def _v1_nodelist(reader: Reader) -> Fields:
    ring_id = reader.ring_id()
    members, joined, left = reader.unpack("I4xI4xI")
    if reader.bug == "shared-limit" and members + joined + left > MAX_NODES:
        raise ParseError("too many nodes")
    fields = {
        "ring_id": ring_id,
        "member_list": reader.node_ids(members),
        "joined_list": reader.node_ids(joined),
        "left_list": reader.node_ids(left),
    }
    reader.take(4)
    return fields


def _getinfo(reader: Reader) -> Fields:
    names = [
        "nodeid",
        "state",
        "votes",
        "expected_votes",
        "highest_expected",
        "total_votes",
        "quorum",
        "flags",
        "qdevice_votes",
    ]
    fields: Fields = dict(zip(names, reader.unpack("9I"), strict=True))
    if reader.bug == "unknown-state":
        NODE_STATES[fields["state"]]
    if reader.bug == "masked-flags":
        fields["flags"] &= 0xFF
    fields["qdevice_name"] = reader.device_name()
    reader.take(5)
    return fields


def _quorum_notification(reader: Reader) -> Fields:
    codes = "I4xQQ" if reader.bug == "wide-count" else "I4xQI4x"
    quorate, context, count = reader.unpack(codes)
    limit = MAX_NODES if reader.bug == "no-slot-for-device" else MAX_NODES + 2
    if count > limit:
        raise ParseError("too many nodes")
    nodes = tuple(struct.iter_unpack("=II", reader.take(8 * count)))
    return {"quorate": quorate, "context": context, "node_list": nodes}


def _nodelist_notification(reader: Reader) -> Fields:
    context = reader.number("q" if reader.bug == "signed-context" else "Q")
    ring_id = reader.ring_id()
    return {"context": context, "ring_id": ring_id, "node_list": reader.node_ids(reader.number("I4x"))}


def _get(reader: Reader) -> Fields:
    value_len, type_ = reader.unpack("QI4x" if reader.bug == "wide-type" else "QB7x")
    return {"value_len": value_len, "type": type_, "value": reader.payload(len(reader.data) - reader.offset)}


def _iter_next(reader: Reader) -> Fields:
    key_name = reader.key_name()
    value_len, type_ = reader.unpack("QB7x")
    return {"key_name": key_name, "value_len": value_len, "type": type_}


def _notify(reader: Reader) -> Fields:
    handle = reader.number("Q")
    key_name = reader.key_name()
    event, new_type, old_type, new_size, old_size = reader.unpack("i4xB7xB7xQQ")
    return {
        "track_inst_handle": handle,
        "key_name": key_name,
        "event": event,
        "new_value_type": new_type,
        "old_value_type": old_type,
        "new_value": reader.payload(new_size),
        "old_value": reader.payload(old_size),
    }


def _confchg(reader: Reader) -> Fields:
    fields: Fields = {"group_name": reader.group_name()}
    members, joined, left = reader.unpack("I4xI4xI4x")
    counts = {"member_list": members, "left_list": left, "joined_list": joined}
    if reader.bug == "swapped-lists":
        counts = {"member_list": members, "joined_list": joined, "left_list": left}
    for name, count in counts.items():
        fields[name] = tuple(struct.iter_unpack("=I4xI4xI4x", reader.take(24 * count)))
    return fields


def _deliver(reader: Reader) -> Fields:
    group_name = reader.group_name()
    size, nodeid, pid = reader.unpack("H6xI4xI4x" if reader.bug == "narrow-length" else "I4xI4xI4x")
    return {"group_name": group_name, "nodeid": nodeid, "pid": pid, "message": reader.payload(size)}


BODIES: Final[dict[str, dict[int, Callable[[Reader], Fields]]]] = {
    "quorum": {0: _getquorate, 3: _notification, 7: _v1_nodelist},
    "votequorum": {1: _getinfo, 3: _quorum_notification, 5: _nodelist_notification},
    "cmap": {2: _get, 5: _iter_next, 9: _notify},
    "cpg": {4: _confchg, 5: _deliver},
}
"""The function that reads each message's body, by service and id."""


def parse(service: str, bug: str, data: bytes) -> Fields:
    """Return the fields of a message, or raise `ParseError`."""
    reader = Reader(data, bug)
    id_, error = reader.header()
    if id_ not in BODIES[service] and bug != "unknown-id":
        raise ParseError(f"unknown id {id_}")
    body = BODIES[service][id_]
    fields = body(reader)
    if reader.offset != len(data):
        raise ParseError("extra bytes")
    if body is _deliver:
        return fields  # corosync leaves this event's `error` uninitialized.
    return {"error": error} | fields
