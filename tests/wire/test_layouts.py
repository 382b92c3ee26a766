"""Tests every layout with valid and corrupted messages, and compares `decode` with `construct.parse`."""

from __future__ import annotations

import struct
import subprocess
import sys
import tracemalloc
from collections.abc import Callable, Iterator
from typing import Any

import construct as c
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests import ROOT
from tests.wire.padding import padding
from votequorum_ipc.errors import InvalidParam, MessageError
from votequorum_ipc.strategies.messages import MESSAGES, Frame, valid
from votequorum_ipc.strategies.values import RANGES, fields_of, named_fields
from votequorum_ipc.wire import Kind, Layout, message_id, reply_error, votequorum
from votequorum_ipc.wire.fields import (
    CharArray,
    CountedField,
    CountOf,
    ListOf,
    MarCpgName,
    MarName,
    Tupled,
)

pytestmark = pytest.mark.sweep

LAYOUTS = list(MESSAGES.values())
NAMES = [f"{service}: {message}" for service, message in MESSAGES]

every_layout = pytest.mark.parametrize("layout", LAYOUTS, ids=NAMES)
SHAPES = list({layout.line: layout for layout in LAYOUTS}.values())
"""One layout for each distinct sequence of fields. Many layouts differ only in their id."""
every_shape = pytest.mark.parametrize("layout", SHAPES, ids=str)
few = settings(max_examples=5, deadline=None)
many = settings(max_examples=200, deadline=None)

SIZE = struct.Struct("=i")
SIZE_OFFSET = 8


def counts_of(layout: Layout) -> list[str]:
    """The count fields of a layout."""
    subcons = layout.construct.subcons
    return [f.name for f in subcons if isinstance(f, c.Renamed) and isinstance(f.subcon, CountOf)]


def plain(value: Any) -> Any:
    """Convert a parsed list to a plain tuple, and return any other value unchanged."""
    return tuple(value) if isinstance(value, list) and not hasattr(value, "_fields") else value


# --- valid values ---


@pytest.mark.extended
@every_shape
@given(data=st.data())
@few
def test_round_trip_ignores_padding(layout: Layout, data: st.DataObject) -> None:
    """`encode` and `decode` must also agree with the construct definition."""
    fields = data.draw(fields_of(layout))
    message = layout.encode(**fields)
    assert message_id(message) == layout.id
    assert SIZE.unpack_from(message, SIZE_OFFSET) == (len(message),)
    assert layout.construct.build({"id": layout.id, "size": len(message), **fields}) == message
    decoded = layout.decode(message)
    assert decoded._asdict() == fields
    # Numbers must be plain ints, because an enum would cache every unknown value forever.
    assert {type(number) for number in numbers_in(decoded)} <= {int}
    padded = bytearray(message)
    for offset in padding(layout.construct, message):
        padded[offset] = 0xA5
    parsed = layout.construct.parse(bytes(padded))
    assert {name: plain(parsed[name]) for name in fields} == fields
    assert layout.decode(bytes(padded))._asdict() == fields


def numbers_in(value: Any) -> Iterator[int]:
    """All numbers in a decoded message."""
    if isinstance(value, tuple):
        for item in value:
            yield from numbers_in(item)
    elif isinstance(value, int):
        yield value


@every_layout
def test_error_field_defaults_to_ok(layout: Layout) -> None:
    if "error" not in layout.record._fields:
        assert layout.kind is Kind.REQUEST or layout.name in ("deliver_callback", "partial_deliver_callback")
        return
    empty = {name: empty_value(bare) for name, bare in named_fields(layout).items() if name != "error"}
    assert reply_error(layout.encode(**empty)) == 1


def empty_value(bare: c.Construct) -> Any:
    match bare:
        case c.FormatField():
            return 0
        case CharArray() | MarName():
            return ""
        case Tupled():
            return bare.record(*(empty_value(f.subcon) for f in bare.subcon.subcons if f.name))
        case ListOf():
            return ()
    return b""


# --- corrupted messages ---


@given(st.sampled_from(LAYOUTS), st.binary(max_size=400))
@many
def test_random_bytes_do_not_crash_decode(layout: Layout, data: bytes) -> None:
    """`MessageError` is the only exception allowed."""
    check_decode(layout, data)


@given(valid(), st.data())
@many
def test_corrupt_message_does_not_crash_decode(message: Frame, data: st.DataObject) -> None:
    """`MessageError` is the only exception allowed."""
    raw = bytearray(message.data)
    for _ in range(data.draw(st.integers(1, 4))):
        raw[data.draw(st.integers(0, min(len(raw), 80) - 1))] = data.draw(st.integers(0, 255))
    check_decode(message.layout, bytes(raw))


def outcome(read: Callable[[bytes], Any], data: bytes) -> Any:
    """Return the result of `read(data)`, or the `MessageError` that it raises."""
    try:
        return read(data)
    except MessageError as error:
        return error


def check_decode(layout: Layout, data: bytes) -> None:
    """Check that `decode` either agrees with `construct.parse` or raises an error that names a field."""
    decoded = outcome(layout.decode, data)
    if isinstance(decoded, MessageError):
        assert decoded.field, decoded
        assert decoded.field in str(decoded)
        return
    parsed = layout.construct.parse(data)
    assert {name: plain(parsed[name]) for name in layout.record._fields} == decoded._asdict()


@every_shape
@given(data=st.data(), said=st.integers(*RANGES["l"]))
@few
def test_malformed_message_is_rejected(layout: Layout, data: st.DataObject, said: int) -> None:
    """The error names the field if the id or size is wrong, or if the message is truncated."""
    message = layout.encode(**data.draw(fields_of(layout)))
    for name, offset, truth in (("id", 0, layout.id), ("size", SIZE_OFFSET, len(message))):
        wrong = bytearray(message)
        SIZE.pack_into(wrong, offset, said if said != truth else said + 1)
        assert blamed_field(layout, wrong) == f"{layout}.{name}"
    cut = bytearray(message[: data.draw(st.integers(0, len(message) - 1))])
    assert blamed_field(layout, cut).startswith(f"{layout}.")
    if len(cut) >= SIZE_OFFSET + SIZE.size and not still_fits(layout, len(cut)):
        SIZE.pack_into(cut, SIZE_OFFSET, len(cut))
        assert blamed_field(layout, cut).startswith(f"{layout}.")


def blamed_field(layout: Layout, message: bytearray) -> str:
    """Decode an invalid message, and return the name of the field that the error blames."""
    with pytest.raises(MessageError) as caught:
        layout.decode(bytes(message))
    assert caught.value.field is not None
    return caught.value.field


def still_fits(layout: Layout, size: int) -> bool:
    """Return whether `size` is valid for a layout whose last field extends to the end of the message."""
    if layout.fixed_size is not None or counts_of(layout):
        return False
    return size >= len(layout.encode(**{n: empty_value(b) for n, b in named_fields(layout).items()}))


@pytest.mark.parametrize("layout", [layout for layout in SHAPES if counts_of(layout)], ids=str)
@given(data=st.data())
@few
def test_decode_rejects_wrong_array_length(layout: Layout, data: st.DataObject) -> None:
    message = bytearray(layout.encode(**data.draw(fields_of(layout))))
    count = data.draw(st.sampled_from(counts_of(layout)))
    offset, integer = offset_and_format(layout, count)
    (truth,) = integer.unpack_from(message, offset)
    letter = integer.format[-1]
    integer.pack_into(message, offset, data.draw(st.integers(*RANGES[letter]).filter(lambda n: n != truth)))
    with pytest.raises(MessageError) as caught:
        layout.decode(bytes(message))
    where, _, counts = str(caught.value.field).partition(".")
    assert where == str(layout)
    assert sorted(counts.split("/")) == sorted(counts_of(layout))


def offset_and_format(layout: Layout, name: str) -> tuple[int, struct.Struct]:
    """The offset of an integer field, and its format."""
    offset = 0
    for field in layout.construct.subcons:
        if field.name == name:
            return offset, struct.Struct(field.subcon.subcon.fmtstr)
        offset += field.sizeof()
    raise KeyError(name)


every_counted_field = pytest.mark.parametrize(
    ("layout", "name"),
    [(x, n) for x in LAYOUTS for n, bare in named_fields(x).items() if isinstance(bare, CountedField)],
    ids=str,
)


def of_length(layout: Layout, name: str, length: int) -> dict[str, Any]:
    """Return values for `encode` in which the field `name` has the given length and the rest are empty."""
    fields = {n: empty_value(bare) for n, bare in named_fields(layout).items()}
    item = named_fields(layout)[name]
    if not isinstance(item, ListOf):
        return fields | {name: bytes(length)}
    return fields | {name: (empty_value(item.subcon),) * length}


def oversized_message(layout: Layout, name: str, excess: int) -> bytes:
    """Build a message in which a field has `excess` items too many, but `size` and the counts match."""
    field = named_fields(layout)[name]
    full = layout.encode(**of_length(layout, name, field.most))
    message = bytearray(full + bytes(excess * field.width))
    SIZE.pack_into(message, SIZE_OFFSET, len(message))
    if field.count_field:
        offset, integer = offset_and_format(layout, field.count_field)
        integer.pack_into(message, offset, field.most + excess)
    return bytes(message)


@every_counted_field
def test_longest_allowed_field_value_round_trips(layout: Layout, name: str) -> None:
    fields = of_length(layout, name, named_fields(layout)[name].most)
    message = layout.encode(**fields)
    assert layout.decode(message)._asdict() == fields
    assert plain(layout.construct.parse(message)[name]) == fields[name]


@every_counted_field
def test_decode_rejects_oversized_array(layout: Layout, name: str) -> None:
    """The field has one item more than its maximum."""
    message = oversized_message(layout, name, 1)
    with pytest.raises(MessageError) as caught:
        layout.decode(message)
    assert caught.value.field == f"{layout}.{named_fields(layout)[name].count_field or name}"
    with pytest.raises(MessageError):
        layout.construct.parse(message)


@every_counted_field
def test_encode_rejects_one_item_too_many(layout: Layout, name: str) -> None:
    fields = of_length(layout, name, named_fields(layout)[name].most + 1)
    with pytest.raises(InvalidParam, match=f"{layout}.{name}: at most {named_fields(layout)[name].most}"):
        layout.encode(**fields)


@every_counted_field
def test_huge_count_does_not_allocate(layout: Layout, name: str) -> None:
    message = oversized_message(layout, name, 200_000)
    # The first decode of a layout builds its parser, which must not count. A smaller count keeps a cache or
    # a reused buffer from hiding an allocation.
    with pytest.raises(MessageError):
        layout.decode(oversized_message(layout, name, 1))
    tracemalloc.start()
    try:
        with pytest.raises(MessageError):
            layout.decode(message)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 16 * 1024


@pytest.mark.parametrize(
    ("layout", "name"),
    [(x, n) for x in LAYOUTS for n, bare in named_fields(x).items() if isinstance(bare, CharArray)],
    ids=lambda value: str(value),
)
def test_unterminated_string_raises(layout: Layout, name: str) -> None:
    fields = {n: empty_value(bare) for n, bare in named_fields(layout).items()}
    length = named_fields(layout)[name].length
    message = bytearray(layout.encode(**{**fields, name: "x" * (length - 1)}))
    start = message.index(b"x")
    message[start : start + length] = b"x" * length
    with pytest.raises(MessageError) as caught:
        layout.decode(bytes(message))
    assert caught.value.field == f"{layout}.{name}"


every_name = pytest.mark.parametrize(
    ("layout", "name"),
    [(x, n) for x in LAYOUTS for n, bare in named_fields(x).items() if isinstance(bare, MarName)],
    ids=str,
)


@pytest.mark.parametrize("length", [257, 0xFFFF])
@every_name
def test_oversized_name_length_raises(layout: Layout, name: str, length: int) -> None:
    fields = {n: empty_value(bare) for n, bare in named_fields(layout).items()}
    message = bytearray(layout.encode(**{**fields, name: "xyz"}))
    struct.pack_into(
        named_fields(layout)[name].LENGTH_TYPE.fmtstr, message, message.index(b"xyz") - 8, length
    )
    with pytest.raises(MessageError) as caught:
        layout.decode(bytes(message))
    assert caught.value.field == f"{layout}.{name}"


@every_name
@pytest.mark.parametrize(
    ("raw", "length", "text"),
    [
        (b"ab\0cd", 5, "ab\0cd"),
        (b"abcde", 128, "abcde".ljust(128, "\0")),
        (b"\0bcde", 5, "\0bcde"),
        (b"abcde", 2, "ab"),
        (b"abcde", 0, ""),
    ],
)
def test_name_decoding_respects_length_field(
    layout: Layout, name: str, raw: bytes, length: int, text: str
) -> None:
    """A name ends at its length. Only a CPG group name may contain NUL."""
    field = named_fields(layout)[name]
    if not isinstance(field, MarCpgName):
        text = text.partition("\0")[0]
    fields = {n: empty_value(bare) for n, bare in named_fields(layout).items()}
    message = bytearray(layout.encode(**{**fields, name: "xyz"}))
    start = message.index(b"xyz")
    message[start : start + len(raw)] = raw
    struct.pack_into(field.LENGTH_TYPE.fmtstr, message, start - 8, length)
    assert getattr(layout.decode(bytes(message)), name) == text
    assert layout.construct.parse(bytes(message))[name] == text


@given(st.binary(max_size=60))
@many
def test_random_header_does_not_crash_parser(data: bytes) -> None:
    """`MessageError` is the only exception allowed."""
    for read in (message_id, reply_error):
        found = outcome(read, data)
        assert isinstance(found, int) or found.field


def test_encode_accepts_dicts_for_nested_structs() -> None:
    event = {"error": 1, "quorate": 1, "context": 2}
    nodes = votequorum.QUORUM_NOTIFICATION.encode(**event, node_list=[{"state": 2, "nodeid": 1}])
    assert nodes == votequorum.QUORUM_NOTIFICATION.encode(**event, node_list=[(1, 2)])
    poll = {"name": "a", "cast_vote": 1}
    ring = votequorum.QDEVICE_POLL.encode(**poll, ring_id={"nodeid": 1, "seq": 9})
    assert ring == votequorum.QDEVICE_POLL.encode(**poll, ring_id=(1, 9))
    with pytest.raises(InvalidParam, match=r"qdevice_poll request.ring_id: invalid RingId {'nodeid': 1}"):
        votequorum.QDEVICE_POLL.encode(**poll, ring_id={"nodeid": 1})


# --- invalid values ---


def invalid_values(bare: c.Construct) -> list[Any]:
    """Values that a field cannot hold."""
    match bare:
        case c.FormatField():
            low, high = RANGES[bare.fmtstr[-1]]
            return [low - 1, high + 1, 1 << 80, None, "1", 1.0]
        case CharArray():
            return ["x" * bare.length, "a\0b", "\ud800", None, 7, b"bytes"]
        case MarCpgName():
            return ["x" * 129, "\ud800", None, 7]
        case MarName():
            return ["x" * 256, "a\0b", "\ud800", None, 7]
        case Tupled():
            return [(1,), (1, 2, 3), (-1, 0), (0, 1 << 64), None, 7]
        case ListOf() if isinstance(bare.subcon, Tupled):
            return [[(1,)], [(-1, 1)], [7], None, 7]
        case ListOf():
            return [[-1], [1 << 32], ["1"], None, 7]
    return [None, "text", 7]


@every_shape
def test_encoding_error_includes_field_name(layout: Layout) -> None:
    fields = {name: empty_value(bare) for name, bare in named_fields(layout).items()}
    for name, bare in named_fields(layout).items():
        for value in invalid_values(bare):
            with pytest.raises(InvalidParam, match=rf"{layout}\.{name}"):
                layout.encode(**{**fields, name: value})


@every_layout
def test_bad_field_names_raise_type_error(layout: Layout) -> None:
    fields = {n: empty_value(bare) for n, bare in named_fields(layout).items()}
    with pytest.raises(TypeError):
        layout.encode(**fields, no_such_field=1)
    needed = [name for name in fields if name != "error"]
    if needed:
        with pytest.raises(TypeError):
            layout.encode(**{n: v for n, v in fields.items() if n != needed[0]})


# --- padding that `size` counts -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("layout", "start", "data", "size"),
    [
        (votequorum.QDEVICE_GET_EXTRA_INFO_RESPONSE, 28, b"", 32),
        (votequorum.QDEVICE_GET_EXTRA_INFO_RESPONSE, 28, b"12345", 37),
        (votequorum.QDEVICE_SET_EXTRA_INFO, 20, b"", 24),
        (votequorum.QDEVICE_SET_EXTRA_INFO, 20, b"12345", 29),
    ],
)
def test_extra_info_layout_matches_corosync(layout: Layout, start: int, data: bytes, size: int) -> None:
    """The data starts before the end of the struct, and `size` includes the struct's padding."""
    # These sizes and offsets come from corosync's main branch as of August 2026.
    header = 16 if layout.kind is Kind.REQUEST else 24
    message = bytearray(size)
    struct.pack_into("=i4xi", message, 0, layout.id, size)
    if layout.kind is not Kind.REQUEST:
        struct.pack_into("=i", message, 16, 1)
    struct.pack_into("=I", message, header, len(data))
    message[start : start + len(data)] = data
    assert layout.encode(extra_info=data) == message
    message[start + len(data) :] = b"\xa5\xa5\xa5\xa5"
    assert layout.decode(bytes(message)).extra_info == data


# --- type stubs ---


@pytest.mark.extended
@pytest.mark.slow
def test_type_stubs_are_up_to_date() -> None:
    pytest.importorskip("ruff")
    check = [sys.executable, "-m", "tools.wire_stubs", "--check"]
    run = subprocess.run(check, capture_output=True, text=True, cwd=ROOT)
    assert (run.stdout, run.stderr, run.returncode) == ("", "", 0), "outdated; run python -m tools.wire_stubs"
