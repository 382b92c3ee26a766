"""Parses messages, edits them and builds them again, with generated declarations and the built-in ones."""

from __future__ import annotations

import copy
import pickle
import struct
from collections.abc import Callable
from typing import Any, NamedTuple

import construct as c
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from votequorum_ipc import InvalidParam, wire
from votequorum_ipc.strategies.messages import MESSAGES
from votequorum_ipc.strategies.values import fields_of
from votequorum_ipc.wire import cfg, cmap, quorum, votequorum
from votequorum_ipc.wire.exceptions import BuildError
from votequorum_ipc.wire.fields import BytesOf, CountOf, ListOf

NUMBERS = st.lists(st.integers(1, 9), max_size=3)
BYTES = st.binary(max_size=3)
ASCII = st.text("ab", max_size=3)
TEXT = st.text("aé", max_size=3)
BAGS = BYTES.map(lambda data: {"data": data})


class Kind(NamedTuple):
    """A counted field: its type, given the count's name, its values, and the count for a value."""

    declare: Callable[[str], c.Construct]
    values: st.SearchStrategy[Any]
    count: Callable[[Any], int] = len


KINDS = [
    Kind(lambda count: ListOf(count, c.Int16un, most=8), NUMBERS),
    Kind(lambda count: BytesOf(count, most=8), BYTES),
    Kind(lambda count: c.Array(c.this[count], c.Int16un), NUMBERS),
    Kind(lambda count: c.Bytes(c.this[count]), BYTES),
    Kind(lambda count: c.PaddedString(c.this[count], "utf8"), ASCII),
    Kind(lambda count: c.CString("utf8"), ASCII),
    Kind(lambda count: c.Switch(1, {1: ListOf(count, c.Int16un, most=8)}), NUMBERS),
    Kind(lambda count: c.PaddedString(c.this[count], "utf8"), TEXT, lambda text: len(text.encode())),
    Kind(lambda count: c.PaddedString(c.this[count], "utf8"), TEXT, lambda text: len(text.encode()) + 1),
    Kind(
        lambda count: c.FixedSized(c.this[count], c.GreedyRange(c.Int16un)),
        NUMBERS,
        lambda numbers: 2 * len(numbers),
    ),
    Kind(
        lambda count: c.FixedSized(c.this[count], c.Struct("data" / c.GreedyBytes)),
        BAGS,
        lambda bag: len(bag["data"]),
    ),
    Kind(
        lambda count: c.If(c.this[count] > 0, BytesOf(count, most=8)),
        BYTES.map(lambda data: data or None),
        lambda data: len(data or b""),
    ),
]


class Group(NamedTuple):
    """Some fields, their values with explicit counts, and whether every count is simply a length."""

    fields: list[c.Construct]
    values: st.SearchStrategy[dict[str, Any]]
    has_only_lengths: bool


@st.composite
def counted_fields(draw: st.DrawFn, name: str) -> Group:
    kind = draw(st.sampled_from(KINDS))
    count = f"count_{name}"
    integer = draw(st.sampled_from([c.Int32un, c.Int16ub, c.VarInt]))
    fields = [count / CountOf(integer, name), name / kind.declare(count)]
    if draw(st.booleans()):
        fields.append(f"count_twice_{name}" / c.Computed(c.this[count] * 2))
    values = kind.values.map(lambda value: {count: kind.count(value), name: value})
    return Group(fields, values, has_only_lengths=kind.count is len)


@st.composite
def nested_fields(draw: st.DrawFn, name: str, depth: int) -> Group:
    inner = draw(groups(depth - 1))
    definition = c.Struct(*inner.fields)
    values: st.SearchStrategy[Any] = inner.values
    match draw(st.sampled_from(["struct", "array", "prefixed", "switch"])):
        case "array":
            definition = c.Array(2, definition)
            values = st.lists(values, min_size=2, max_size=2)
        case "prefixed":
            definition = c.Prefixed(c.Int16un, definition)
        case "switch":
            tag = f"tag_{name}"
            fields = [tag / c.Int8un, name / c.Switch(c.this[tag], {0: c.Int8un, 1: definition})]
            cases = values.map(lambda value: {tag: 1, name: value}) | st.just({tag: 0, name: 7})
            return Group(fields, cases, inner.has_only_lengths)
    return Group([name / definition], st.fixed_dictionaries({name: values}), inner.has_only_lengths)


@st.composite
def groups(draw: st.DrawFn, depth: int = 2) -> Group:
    parts = []
    for name in ["first", "second"][: draw(st.integers(1, 2))]:
        if depth and draw(st.booleans()):
            parts.append(draw(nested_fields(name, depth)))
        else:
            parts.append(draw(counted_fields(name)))
    values = st.tuples(*(part.values for part in parts))
    return Group(
        [field for part in parts for field in part.fields],
        values.map(lambda dicts: {name: value for each in dicts for name, value in each.items()}),
        all(part.has_only_lengths for part in parts),
    )


def declare(*fields: c.Construct) -> wire.Layout:
    return wire.ServiceMessages("shop").request("order", 1, *fields)


def edit(old: Any, new: Any) -> Any:
    """Return `old` with the values of `new`. As in a program's edit, the parsed counts stay."""
    if isinstance(old, dict) and isinstance(new, dict):
        for name, value in new.items():
            if not name.startswith("count"):
                old[name] = edit(old[name], value)
        return old
    if isinstance(old, list) and old and isinstance(old[0], dict):
        return [edit(*pair) for pair in zip(old, new, strict=True)]
    return new


def content(value: Any) -> Any:
    """Return a parsed value without its size and counts."""
    if isinstance(value, dict):
        return {name: content(value[name]) for name in value if not name.startswith(("_", "count", "size"))}
    if isinstance(value, list):
        return [content(item) for item in value]
    return value


@pytest.mark.extended
@settings(max_examples=200)
@given(groups(), st.data())
def test_unchanged_message_keeps_its_bytes(group, data):
    definition = declare(*group.fields).construct
    frame = definition.build(data.draw(group.values))
    assert definition.build(definition.parse(frame)) == frame


@pytest.mark.extended
@settings(max_examples=200)
@given(groups(), st.data())
def test_edit_is_built_or_refused(group, data):
    definition = declare(*group.fields).construct
    message = definition.parse(definition.build(data.draw(group.values)))
    values = data.draw(group.values)
    expected = definition.build(values)
    edit(message, values)
    if group.has_only_lengths:
        assert definition.build(message) == expected
        return
    try:
        frame = definition.build(message)
    except (BuildError, c.PaddingError):
        return
    assert content(definition.parse(frame)) == content(definition.parse(expected))


@pytest.mark.sweep
@pytest.mark.parametrize("layout", MESSAGES.values(), ids=[" ".join(key) for key in MESSAGES])
@settings(max_examples=10)
@given(data=st.data())
def test_built_in_message_is_edited(layout, data):
    old = data.draw(fields_of(layout))
    new = data.draw(fields_of(layout))
    message = layout.construct.parse(layout.encode(**old))
    assert layout.construct.build(message) == layout.encode(**old)
    message.update(new)
    assert layout.construct.build(message) == layout.encode(**new)


@pytest.mark.parametrize(
    ("layout", "fields", "count", "change"),
    [
        (cmap.GET_RESPONSE, {"value_len": 2, "type": 12, "value": b"ab"}, "value_len", {"value": b"abc"}),
        (cfg.KILLNODE, {"nodeid": 1, "reason_length": 2, "reason": "ab"}, "reason_length", {"reason": "a"}),
        (cfg.KILLNODE, {"nodeid": 1, "reason_length": 2, "reason": "ab"}, "reason_length", {"reason": "aé"}),
        (
            cfg.GET_NODE_ADDRS_RESPONSE,
            {"family": 2, "num_addrs": 0, "addrs": b""},
            "num_addrs",
            {"addrs": bytes(cfg.ADDRESS_LENGTH)},
        ),
    ],
)
def test_explicit_count_must_be_assigned(layout, fields, count, change):
    message = layout.construct.parse(layout.encode(**fields))
    message.update(change)
    with pytest.raises(BuildError, match=count):
        layout.construct.build(message)
    message[count] = 1
    assert layout.construct.build(message) == layout.encode(**fields | change | {count: 1})


def test_encode_explains_stale_count():
    reply = cmap.GET_RESPONSE.construct.parse(cmap.GET_RESPONSE.encode(value_len=2, type=12, value=b"ab"))
    with pytest.raises(InvalidParam, match="value_len: can't be computed"):
        cmap.GET_RESPONSE.encode(value_len=reply.value_len, type=reply.type, value=b"abc")


def test_size_in_bytes_is_kept():
    path = c.PaddedString(c.this.length, "utf8")
    definition = declare("length" / CountOf(c.Int8un, "path"), "path" / path).construct
    frame = definition.build({"length": 4, "path": "zoë"})
    message = definition.parse(frame)
    assert definition.build(message) == frame
    message.path = "jo"
    with pytest.raises(BuildError, match="length"):
        definition.build(message)


def test_shared_count_must_fit_both_lists():
    lists = [name / ListOf("count", c.Int8un, most=8) for name in ("ids", "votes")]
    layout = declare("count" / CountOf(c.Int8un, "ids"), *lists)
    message = layout.construct.parse(layout.encode(ids=[1], votes=[1]))
    message.ids.append(2)
    with pytest.raises(BuildError, match="votes"):
        layout.construct.build(message)
    message.votes.append(1)
    assert layout.construct.build(message) == layout.encode(ids=[1, 2], votes=[1, 1])


def test_nested_count_of_decoded_message():
    layout = declare(
        "basket" / c.Struct("count" / CountOf(c.Int8un, "ids"), "ids" / BytesOf("count", most=8))
    )
    basket = layout.decode(layout.encode(basket={"ids": b"a"})).basket
    basket.ids = b"ab"
    assert layout.encode(basket=basket) == layout.encode(basket={"ids": b"ab"})
    basket.count = 9
    assert layout.encode(basket=basket)[-3:] == b"\x09ab"


def test_bare_error_response_is_measured():
    fields = dict.fromkeys(votequorum.GETINFO_RESPONSE.fields, 1) | {"qdevice_name": ""}
    definition = votequorum.MESSAGES.from_server
    message = definition.parse(votequorum.GETINFO_RESPONSE.encode(**fields))
    message.update({"error": 6, "body": b""})
    message = definition.parse(definition.build(message))
    message.body = b"abc"
    assert definition.build(message) == struct.pack("=i4xi4xi4x3s", message.id, 27, 6, b"abc")


@pytest.mark.parametrize("duplicate", [copy.deepcopy, lambda message: pickle.loads(pickle.dumps(message))])
def test_copy_is_measured_again(duplicate):
    layout = quorum.NOTIFICATION
    message = duplicate(layout.construct.parse(layout.encode(quorate=1, ring_seq=2, view_list=[1])))
    message.view_list.append(2)
    assert layout.construct.build(message) == layout.encode(quorate=1, ring_seq=2, view_list=[1, 2])


def test_stored_count_is_measured_again():
    """Stored data: the pickle has no attributes, and names the class in `wire.message`."""
    layout = quorum.NOTIFICATION
    message = layout.construct.parse(layout.encode(quorate=1, ring_seq=2, view_list=[1]))
    message.view_list_entries = pickle.loads(b"cvotequorum_ipc.wire.message\n_Measured\n(I1\ntR.")
    message.view_list.append(2)
    assert layout.construct.build(message) == layout.encode(quorate=1, ring_seq=2, view_list=[1, 2])


@pytest.mark.parametrize(("name", "offset"), [("id", 2), ("error", 0)])
def test_computed_field_reads_the_header(name, offset):
    fields = [name / c.Computed(c.this[name] - offset), "limit" / c.Switch(c.this[name], {1: c.Int32un})]
    layout = wire.ServiceMessages("meter").response("limit", 3, *fields)
    frame = layout.encode(limit=500)
    assert layout.decode(frame).limit == 500
    assert layout.construct.build(layout.construct.parse(frame)) == frame
