"""The strategies for values and messages generate each kind of input that they promise."""

import math
import struct

import construct as c
import pytest
from hypothesis import strategies as st

from tests.strategies.kinds import missing_kinds, missing_values, shaped
from tests.strategies.sampling import sample
from votequorum_ipc.strategies import (
    AlmostValid,
    Frame,
    Lie,
    almost_valid,
    arbitrary,
    fields_of,
    frames,
    register_strategy,
    texts,
    valid,
    values_of,
)
from votequorum_ipc.strategies.combinators import without_copies
from votequorum_ipc.strategies.messages import MESSAGES
from votequorum_ipc.wire import Kind, ServiceMessages, cfg, votequorum
from votequorum_ipc.wire.fields import BytesOf, CharArray, ListOf, MarName

pytestmark = pytest.mark.extended

# --- values ---


@pytest.mark.parametrize(
    ("field", "values"),
    [
        (c.Int32un, [0, 1, 17, 24, 255, 256, 257, 2**20, 2**31 - 1, 2**31, 2**32 - 2, 2**32 - 1]),
        (c.Int64sn, [-(2**63), -(2**63) + 1, -1, 2**32 + 1, 2**63 - 1]),
        (c.Int24sb, [-(2**23), 2**23 - 1]),
        (c.BitsInteger(5), [0, 31]),
        (c.VarInt, [0, 2**64 - 1]),
        (c.ZigZag, [-(2**63), 2**63 - 1]),
        (c.Float32n, [0.0, math.inf, -math.inf]),
        (c.Flag, [False, True]),
        (c.Enum(c.Byte, a=1, b=2, c=3), ["a", "b", "c"]),
        (c.Mapping(c.Byte, {"a": 1, "b": 2}), ["a", "b"]),
        (c.FlagsEnum(c.Byte, a=1, b=2), [{"a": True, "b": False}, {"a": False, "b": True}]),
    ],
)
def test_boundary_values_are_generated(field, values):
    assert not missing_values(values_of(field), values, limit=20_000)


def test_arbitrary_integers_are_generated():
    def is_irregular(number):
        return f"{number:b}".count("01") > 3

    assert not missing_kinds(values_of(c.Int32un), {"irregular": is_irregular})


def test_small_and_largest_integers_are_common():
    numbers = sample(without_copies(values_of(c.Int64un)), 400)
    assert sum(1 < number < 15 for number in numbers) > 25
    assert numbers.count(2**64 - 1) > 10


@pytest.mark.parametrize(
    ("field", "lengths"),
    [
        (BytesOf("n", most=300), [0, 1, 37, 63, 64, 65, 100, 255, 256, 257, 299, 300]),
        (ListOf("n", c.Byte, most=70), [0, 1, 64, 69, 70]),
        (CharArray(20), [0, 19]),
        (MarName(), [0, 255]),
        (c.PaddedString(20, "ascii"), [0, 20]),
        (c.CString("ascii"), [0, 300]),
        (c.PascalString(c.Byte, "ascii"), [0, 126]),
        (c.GreedyBytes, [0, 1025]),
        (c.GreedyRange(c.Byte), [0, 256]),
        (c.PrefixedArray(c.Byte, c.Byte), [0, 255]),
    ],
)
def test_boundary_lengths_are_generated(field, lengths):
    assert not missing_values(values_of(field).map(len), lengths)


def test_kinds_of_long_list():
    kinds = {
        "distinct items": lambda items: len(set(items)) > 40,
        "repeated items": lambda items: len(items) > 40 and len(set(items)) <= 4,
    }
    assert not missing_kinds(values_of(ListOf("n", c.Int32un, most=70)), kinds)


def test_long_list_of_structs_has_distinct_items():
    rows = values_of(c.Array(50, c.Struct("id" / c.Int32un)))
    assert not missing_kinds(rows, {"distinct": lambda rows: len({row["id"] for row in rows}) > 40})


def test_kinds_of_text():
    kinds = {
        "format string": lambda text: "%s%n" in text,
        "path": lambda text: "../" in text,
        "multibyte character": lambda text: "€" in text,
        "invalid UTF-8": lambda text: "\udcff" in text,
        "arbitrary": lambda text: len(set(text)) > 6,
    }
    assert not missing_kinds(texts(40), kinds)


def test_kinds_of_encoded_text():
    kinds = {"format string": lambda text: "%s%n" in text, "not ASCII": lambda text: not text.isascii()}
    assert not missing_kinds(values_of(c.CString("utf8")), kinds)


def test_responses_mostly_report_success():
    errors = [
        fields["error"] for fields in sample(without_copies(fields_of(votequorum.STATUS_RESPONSE)), 200)
    ]
    assert 0.5 < errors.count(1) / len(errors) < 0.95


class Celsius(c.Adapter):
    pass


@pytest.mark.parametrize("by_class", [False, True])
def test_registered_strategy_is_used(monkeypatch, by_class):
    monkeypatch.setattr("votequorum_ipc.strategies.values._registered", {})
    field = Celsius(c.Byte)
    register_strategy(Celsius if by_class else field, st.just(21))
    assert sample(values_of(c.Struct("inside" / field)), 1) == [{"inside": 21}]


def test_chosen_strategy_is_used():
    assert sample(fields_of(votequorum.GETINFO, nodeid=st.just(21)), 1) == [{"nodeid": 21}]


@pytest.mark.parametrize(
    ("name", "reason"), [("quorat", "no field"), ("node_list_entries", "always matches")]
)
def test_field_that_cannot_be_chosen(name, reason):
    with pytest.raises(TypeError, match=reason):
        fields_of(votequorum.QUORUM_NOTIFICATION, **{name: st.just(1)})


@pytest.mark.parametrize("target", [c.PaddedString, "name", int])
def test_target_must_be_a_construct(target):
    with pytest.raises(TypeError, match="target must be"):
        register_strategy(target, st.just("a"))


# --- messages ---


def test_every_service_and_kind_is_generated():
    pairs = {(service, layout.kind) for (service, _), layout in MESSAGES.items()}
    assert not missing_values(valid().map(lambda frame: (frame.service, frame.layout.kind)), pairs)


def test_kinds_of_frame():
    kinds = {cls.__name__: shaped(cls) for cls in (Frame, AlmostValid, bytes)}
    assert not missing_kinds(frames(services="quorum", kinds=[Kind.REQUEST]), kinds)


def test_kinds_of_arbitrary_bytes():
    service = ServiceMessages("lone")
    service.request("only", 1234)

    def has_header(data):
        return len(data) >= 16 and struct.unpack_from("=i4xi", data) == (1234, len(data))

    kinds = {
        "header and body": lambda data: has_header(data) and len(data) > 16,
        "no header": lambda data: not has_header(data) and len(data) > 16,
        "short": lambda data: len(data) < 16,
        "longest": lambda data: len(data) == 400,
    }
    assert not missing_kinds(arbitrary(services=service), kinds)


def test_kinds_of_mutation():
    service = ServiceMessages("mutated")
    service.request(
        "put",
        1,
        "number" / c.Int32un,
        "ratio" / c.Float32n,
        "wide" / c.Int24ub,
        "flag" / c.Flag,
        "name" / CharArray(8),
        c.Padding(4),
        "items" / c.PrefixedArray(c.Int32un, c.Byte),
        "text" / c.PascalString(c.Byte, "ascii"),
    )
    fields = {
        "number": 1,
        "ratio": 1.0,
        "wide": 1,
        "flag": True,
        "name": "a",
        "items": [1] * 3,
        "text": "a" * 99,
    }
    frame = Frame(service, "put request", fields)
    length = len(bytes(frame))
    kinds = {
        "id": shaped(AlmostValid, lie=Lie.ID),
        "size": shaped(AlmostValid, lie=Lie.SIZE),
        "number": shaped(AlmostValid, lie=Lie.FIELD, field="number"),
        "wide number": shaped(AlmostValid, lie=Lie.FIELD, field="wide"),
        "flag": shaped(AlmostValid, lie=Lie.FIELD, field="flag"),
        "NaN": shaped(AlmostValid, field="ratio", value=b"\xff" * 4),
        "terminator": shaped(AlmostValid, lie=Lie.TERMINATOR, field="name"),
        "padding": shaped(AlmostValid, lie=Lie.PADDING, field="name"),
        "tail": shaped(AlmostValid, lie=Lie.PADDING, field="name.tail"),
        "string length": shaped(AlmostValid, lie=Lie.COUNT, field="text"),
        "small count": shaped(AlmostValid, lie=Lie.COUNT, field="items", value=lambda count: count < 3),
        "larger count": shaped(
            AlmostValid, lie=Lie.COUNT, field="items", value=lambda count: 35 <= count <= 44
        ),
        "huge count": shaped(AlmostValid, lie=Lie.COUNT, field="items", value=lambda count: count >= 2**31),
        "extended": shaped(AlmostValid, lie=Lie.LENGTH, value=lambda size: size > length),
        "last bytes missing": shaped(AlmostValid, lie=Lie.LENGTH, value=length - 4),
        "cut in a field": shaped(AlmostValid, lie=Lie.LENGTH, value=lambda size: 16 < size < length - 8),
    }
    assert not missing_kinds(almost_valid(st.just(frame)), kinds)


def test_almost_valid_covers_every_service():
    services = {service for service, _ in MESSAGES}
    assert not missing_values(almost_valid().map(lambda case: case.frame.service), services)


# --- conforming messages ---


def field_is(name, *values):
    return {f"{name} {value}": lambda fields, value=value: fields.get(name) == value for value in values}


CONFORMING = {
    ("setup", "connection response"): field_is("error", 0, -13) | field_is("connection_type", 0, 1),
    ("votequorum", "getinfo response"): {
        **field_is("error", 1, 12),
        **field_is("state", 1, 2, 3),
        "unusual error": lambda fields: fields["error"] not in (1, 12),
        "highest flag": lambda fields: fields["error"] == 1 and fields["flags"] >= 1 << 10,
    },
    ("votequorum", "quorum_notification event"): {
        **field_is("quorate", 0, 1),
        "no device": lambda fields: fields["node_list"] and fields["node_list"][-1].nodeid,
        "leaving node": lambda fields: any(node.state == 3 for node in fields["node_list"]),
    },
    ("quorum", "v1_quorum_notification event"): field_is("ring_id", (0, 0)),
    ("quorum", "v1_nodelist_notification event"): {
        "joined": lambda fields: fields["joined_list"],
        "left": lambda fields: fields["left_list"],
        "stayed": lambda fields: len(fields["joined_list"]) < len(fields["member_list"]),
    },
    ("cmap", "set request"): {
        **field_is("type", *range(1, 13)),
        "string with NUL": lambda fields: fields["type"] == 11 and fields["value"].endswith(b"\0"),
        "string without NUL": lambda fields: fields["type"] == 11 and b"\0" not in fields["value"],
        "longest key": lambda fields: len(fields["key_name"]) == 255,
        "key with colon": lambda fields: ":" in fields["key_name"],
    },
    ("cmap", "get response"): {
        "only length": lambda fields: fields["error"] == 1 and fields["value_len"] and not fields["value"]
    },
    ("cmap", "notify_callback event"): field_is("event", 1, 2, 4),
    ("cfg", "testshutdown event"): field_is("error", 1, 5),
    ("cfg", "get_node_addrs response"): {
        "IPv4": lambda fields: fields["error"] == 1 and fields["family"] == 2,
        "several links": lambda fields: fields["error"] == 1 and fields["num_addrs"] > 1,
        "unused slot": lambda fields: len(fields["addrs"]) > fields["num_addrs"] * cfg.ADDRESS_LENGTH,
    },
    ("cfg", "killnode request"): {
        "NUL counted": lambda fields: fields["reason_length"] == 1 and not fields["reason"],
        "NUL not counted": lambda fields: fields["reason_length"] == 0,
    },
    ("cpg", "iteration_initialize request"): field_is("iteration_type", 1, 2, 3),
    ("cpg", "partial_mcast request"): field_is("type", 1, 2, 3),
    ("cpg", "confchg_callback event"): {
        "node joined": lambda fields: any(entry.reason == 4 for entry in fields["joined_list"]),
        "process died": lambda fields: any(entry.reason == 5 for entry in fields["left_list"]),
    },
}


@pytest.mark.parametrize(("service", "message"), CONFORMING)
def test_kinds_of_conforming_message(service, message):
    messages = valid(services=service, messages=message, conforming=True)
    assert not missing_kinds(messages, CONFORMING[service, message], parts=lambda frame: [frame.fields])
