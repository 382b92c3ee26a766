"""`FastStruct` and messages behave like `construct.Struct`, on randomly generated definitions.

The reference definitions use only construct's own classes, also where the definitions under test use
`wire.fields`, so the two sides share no conversion code.
"""

import copy
import io
import pickle
import zlib
from typing import Any, NamedTuple

import construct as c
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from votequorum_ipc import InvalidParam, MessageError, RingId
from votequorum_ipc.wire import ServiceMessages
from votequorum_ipc.wire.fast_struct import FastStruct
from votequorum_ipc.wire.fields import RING_ID, BytesOf, CharArray, CountOf, ListOf, MarCpgName, MarName


class Sample(NamedTuple):
    """Some fields, their equivalent in plain construct, and values for them."""

    fields: list[c.Construct]
    reference: list[c.Construct]
    values: dict[str, Any]


class Doubled(c.FormatField):
    """A subclass of a recognized type, which the fast path must not mistake for its base class."""

    def _parse(self, stream, context, path):
        return super()._parse(stream, context, path) * 2

    def _build(self, obj, stream, context, path):
        super()._build(obj // 2, stream, context, path)
        return obj


def unsigned(bits):
    return st.integers(0, 2**bits - 1)


def signed(bits):
    return st.integers(-(2 ** (bits - 1)), 2 ** (bits - 1) - 1)


def utf8(subcon):
    return c.ExprAdapter(
        subcon,
        lambda raw, _: raw.decode("utf-8", "surrogateescape"),
        lambda text, _: text.encode("utf-8", "surrogateescape"),
    )


def name_reference(length_type, size, text):
    return c.FocusedSeq(
        "text",
        "length" / c.Padded(8, c.Rebuild(length_type, lambda this: len(this.text.encode()))),
        c.Check(c.this.length <= size),
        "text" / c.Padded(size, c.FixedSized(c.this.length, utf8(text))),
    )


UP_TO_NUL = c.ExprAdapter(c.GreedyBytes, lambda raw, _: raw.split(b"\0")[0], c.obj_)
TEXT = st.text("abé", max_size=3)
RING_REFERENCE = c.ExprAdapter(
    c.Sequence(c.Padded(8, c.Int32un), c.Int64un), lambda pair, _: tuple(pair), lambda pair, _: list(pair)
)
RINGS = st.builds(RingId, unsigned(32), unsigned(64))

CONSTRUCTS_OWN = [
    (c.Int8ub, unsigned(8)),
    (c.Int16sn, signed(16)),
    (c.Int32un, unsigned(32)),
    (c.Int32ul, unsigned(32)),
    (c.Int32ub, unsigned(32)),
    (c.Int64sl, signed(64)),
    (c.Int24ub, unsigned(24)),
    (c.Int16un * "documented", unsigned(16)),
    (c.Float32l, st.floats(width=32, allow_nan=False)),
    (c.Float64b, st.floats(allow_nan=False)),
    (c.Flag, st.booleans()),
    (c.VarInt, unsigned(40)),
    (c.Bytes(3), st.binary(min_size=3, max_size=3)),
    (c.Enum(c.Int16un, red=1, green=2), st.sampled_from(["red", "green"])),
    (c.OneOf(c.Int8un, [1, 5]), st.sampled_from([1, 5])),
    (c.Const(7, c.Int32un), st.just(7)),
    (c.Default(c.Int8un, 3), unsigned(8)),
    (c.Padded(4, c.Int16un), unsigned(16)),
    (c.ByteSwapped(c.Int32un), unsigned(32)),
    (c.ExprAdapter(c.Int32un, c.obj_ + 1, c.obj_ - 1), st.integers(1, 100)),
    (Doubled("=", "H"), unsigned(8).map(lambda number: number * 2)),
    (c.PaddedString(8, "utf8"), TEXT),
    (c.CString("utf8"), TEXT),
    (c.PascalString(c.Int8un, "utf8"), TEXT),
    (c.Int16ub[2], st.lists(unsigned(16), min_size=2, max_size=2)),
    (c.PrefixedArray(c.Int8un, c.Int32un), st.lists(unsigned(32), max_size=3)),
    (c.Prefixed(c.Int8un, c.GreedyBytes), st.binary(max_size=3)),
    (c.Aligned(4, c.CString("utf8")), TEXT),
    (c.Aligned(4, c.Int8un), unsigned(8)),
    (c.Select(c.Const(1, c.Int8un), c.Const(2, c.Int16ub)), st.sampled_from([1, 2])),
    (c.BitStruct("high" / c.Nibble, "low" / c.Nibble), st.just({"high": 1, "low": 2})),
]
FIELD_TYPES = [(field, field, values) for field, values in CONSTRUCTS_OWN] + [
    (CharArray(8), c.FixedSized(8, utf8(c.NullTerminated(c.GreedyBytes))), TEXT),
    (MarName(), name_reference(c.Int16un, 256, UP_TO_NUL), TEXT),
    (MarCpgName(), name_reference(c.Int32un, 128, c.GreedyBytes), TEXT),
    (RING_ID, RING_REFERENCE, RINGS),
]
ITEM_TYPES = [
    (None, None, st.binary(max_size=4)),
    (c.Int32un, c.Int32un, st.lists(unsigned(32), max_size=4)),
    (c.Int16ub, c.Int16ub, st.lists(unsigned(16), max_size=4)),
    (RING_ID, RING_REFERENCE, st.lists(RINGS, max_size=4)),
]
ANONYMOUS = [c.Padding(1), c.Padding(4), c.Padding(2, pattern=b"x"), c.Const(b"MZ")]


def counted(draw, name):
    item, item_reference, values = draw(st.sampled_from(ITEM_TYPES))
    count = f"{name}_count"
    field = BytesOf(count, most=4) if item is None else ListOf(count, item, most=4)
    reference = c.Bytes(c.this[count]) if item is None else c.Array(c.this[count], item_reference)
    count_reference = c.Rebuild(c.OneOf(c.Int16un, range(5)), c.len_(c.this[name]))
    return Sample(
        [count / CountOf(c.Int16un, name), name / field],
        [count / count_reference, name / reference],
        {name: draw(values)},
    )


def dependent(draw, name):
    """A field that reads another one from the context."""
    flag = f"{name}_flag"
    fields = [flag / c.Int8un, name / c.IfThenElse(c.this[flag], c.Int8un, c.Int32ub)]
    return Sample(fields, fields, {flag: draw(unsigned(1)), name: draw(unsigned(8))})


def nested(draw, name):
    inner = draw(samples(nest=False))
    return Sample(
        [name / FastStruct(*inner.fields)], [name / c.Struct(*inner.reference)], {name: inner.values}
    )


def single(draw, name):
    field, reference, values = draw(st.sampled_from(FIELD_TYPES))
    return Sample([name / field], [name / reference], {name: draw(values)})


def anonymous(draw, name):
    field = draw(st.sampled_from(ANONYMOUS))
    return Sample([field], [field], {})


@st.composite
def samples(draw, nest=True):
    shapes = [single, single, single, anonymous, counted, dependent]
    if nest:
        shapes.append(nested)
    sample = Sample([], [], {})
    for index, shape in enumerate(draw(st.lists(st.sampled_from(shapes), max_size=6))):
        part = shape(draw, f"field{index}")
        sample.fields.extend(part.fields)
        sample.reference.extend(part.reference)
        sample.values.update(part.values)
    return sample


def comparable(value):
    """Strip what may differ: private keys, the type of sequences, and the identity of NaNs."""
    if callable(value):  # The result of Lazy.
        return comparable(value())
    if isinstance(value, dict):
        return {name: comparable(item) for name, item in value.items() if not name.startswith("_")}
    if isinstance(value, list | tuple):
        return [comparable(item) for item in value]
    return repr(value)


FAILED = "failed"


def outcome(function, argument):
    try:
        return comparable(function(argument))
    except Exception:
        return FAILED


def corrupted(data, raw):
    result = bytearray(raw[: data.draw(st.sampled_from([len(raw), len(raw), len(raw) // 2]))])
    for _ in range(data.draw(st.integers(0, 3)) if result else 0):
        result[data.draw(st.integers(0, len(result) - 1))] = data.draw(unsigned(8))
    return bytes(result)


@given(samples(), st.data())
@settings(max_examples=200, deadline=None)
def test_results_match_construct_struct(sample, data):
    fast, reference = FastStruct(*sample.fields), c.Struct(*sample.reference)
    raw = reference.build(sample.values)
    assert fast.build(sample.values) == raw
    assert comparable(fast.parse(raw)) == comparable(reference.parse(raw))
    damaged = corrupted(data, raw)
    assert outcome(fast.parse, damaged) == outcome(reference.parse, damaged)


@st.composite
def trailing_lists(draw):
    """A single field and a counted one, which `RunAndList` handles if the first is plain."""
    first, last = single(draw, "first"), counted(draw, "last")
    return Sample(first.fields + last.fields, first.reference + last.reference, first.values | last.values)


@pytest.mark.extended
@given(samples() | trailing_lists(), st.data())
@settings(max_examples=300, deadline=None)
def test_message_layout_parses_like_construct(sample, data):
    layout = ServiceMessages("samples").request("random", 9, *sample.fields)
    reference = c.Struct(*sample.reference, c.Terminated)

    def message(body):
        return c.Padded(8, c.Int32sn)[2].build([9, 16 + len(body)]) + body

    body = reference.build(sample.values)
    assert layout.encode(**sample.values) == layout.construct.build(sample.values) == message(body)
    decoded = layout.decode(message(body))
    assert pickle.loads(pickle.dumps(decoded)) == decoded
    assert layout.dump(message(body)).startswith("0000  09")

    damaged = corrupted(data, body)
    expected = outcome(reference.parse, damaged)
    if expected == FAILED:
        with pytest.raises(MessageError, match=r"^random request"):
            layout.decode(message(damaged))
    else:
        values = comparable(layout.decode(message(damaged))._asdict())
        assert values == {name: expected[name] for name in sample.values}


def checksum():
    """A checksum of everything before it, including the header."""
    return c.Struct(
        "end" / c.Tell,
        "crc" / c.Checksum(c.Int32un, zlib.crc32, lambda this: this._io.getvalue()[: this.end]),
    )


def read_from_start(this):
    position = this._io.tell()
    this._io.seek(0)
    return sum(this._io.read(position))


STREAM_FIELDS = {
    "tell": (c.Tell, None),
    "peek": (c.Peek(c.Int16un), None),
    "computed": (c.Computed(c.this.id + 1), None),
    "raw_copy": (c.RawCopy(c.Int16un), {"value": 5}),
    "checksum": (checksum(), None),
    "rebuild": (c.Rebuild(c.Int32un, read_from_start), None),
    "align_to_start": (c.Padding(lambda this: -this._io.tell() % 8), None),
    "lazy": (c.Lazy(c.Int16un), 5),
    "lazy_struct": (c.LazyStruct("a" / c.Int8un, "b" / c.CString("utf8")), {"a": 1, "b": "x"}),
    "lazy_array": (c.LazyArray(2, c.Int8un), [1, 2]),
    "union": (c.Union(0, "word" / c.Int16un, "raw" / c.Bytes(2)), {"word": 5}),
    "union_in_place": (c.Union(None, "word" / c.Int16un, "raw" / c.Bytes(2)), {"word": 5}),
    "pointer": (c.Pointer(2000, c.Int32un), 7),
    "nested_pointer": (c.Struct("x" / c.Switch(1, {1: c.Pointer(2004, c.Int8un)})), {"x": 7}),
    "seek_forward": (c.Sequence(c.Seek(3, 1), c.Int8un), [None, 7]),
    "seek_back": (c.Sequence(c.Padding(8), c.Seek(-8, 1)), None),
    "stop": (c.StopIf(True), None),
}
"""Fields that depend on the stream or move it, each with a value."""


@pytest.mark.extended
@pytest.mark.parametrize("kind", STREAM_FIELDS)
@given(before=samples(nest=False), after=samples(nest=False), offset=st.sampled_from([0, 3]))
@settings(max_examples=5, deadline=None)
def test_stream_position_matches_construct_library(kind, before, after, offset):
    """A message behaves like a plain Struct that is given the right header, and has a stream of its own."""
    field, value = STREAM_FIELDS[kind]
    fields = [*before.fields, "tested" / field, "after" / FastStruct(*after.fields), "last" / c.Int32un]
    plain = [*before.reference, "tested" / field, "after" / c.Struct(*after.reference), "last" / c.Int32un]
    values = before.values | {"tested": value, "after": after.values, "last": 1}
    header = ["id" / c.Int32sn, c.Padding(4), "size" / c.Int32sn, c.Padding(4)]
    reference = c.Struct(*header, *plain)
    size = len(reference.build(values | {"id": 9, "size": 0}))
    raw = reference.build(values | {"id": 9, "size": size})
    expected = outcome(reference.parse, raw)

    layout = ServiceMessages("samples").request("random", 9, *fields)
    assert layout.encode(**values) == raw
    decoded = outcome(lambda data: layout.decode(data)._asdict(), raw)
    if expected == FAILED:
        assert decoded == FAILED
    else:
        assert decoded == {name: expected.get(name, "None") for name in layout.fields}
        assert layout.dump(raw).startswith("0000  09")

    for definition in (layout.construct, layout.construct.compile()):
        stream = stream_at(offset)
        definition.build_stream(values, stream)
        assert stream.getvalue()[offset:] == raw
        assert outcome(definition.parse_stream, stream_at(offset, raw + b"next")) == expected
        assert outcome(lambda each: each.sizeof(), definition) == outcome(
            c.Struct.sizeof, c.Struct(*header, *fields)
        )

    # A FastStruct shares its stream, so its positions include the offset.
    fast_stream, plain_stream = stream_at(offset), stream_at(offset)
    FastStruct(*header, *fields).build_stream(values | {"id": 9, "size": size}, fast_stream)
    reference.build_stream(values | {"id": 9, "size": size}, plain_stream)
    assert fast_stream.getvalue() == plain_stream.getvalue()
    fast_stream.seek(offset)
    plain_stream.seek(offset)
    parsed = outcome(FastStruct(*header, *fields).parse_stream, fast_stream)
    assert parsed == outcome(reference.parse_stream, plain_stream)


def stream_at(offset, data=b""):
    stream = io.BytesIO(bytes(offset) + data)
    stream.seek(offset)
    return stream


@pytest.mark.extended
@given(samples())
@settings(max_examples=60, deadline=None)
def test_copied_struct_builds_and_parses_the_same(sample):
    """Compiling, copying and pickling work for our definitions whenever they work for construct's."""
    reference = c.Struct(*sample.reference)
    raw = reference.build(sample.values)
    expected = comparable(reference.parse(raw))
    fast = FastStruct(*sample.fields)
    for clone in (copy.copy, copy.deepcopy, pickled, c.Struct.compile):
        if outcome(lambda each: clone(each).build(sample.values), reference) != repr(raw):  # noqa: B023
            continue
        assert clone(fast).build(sample.values) == raw
        assert comparable(clone(fast).parse(raw)) == comparable(fast.parse(raw)) == expected


def pickled(value):
    return pickle.loads(pickle.dumps(value))


@pytest.mark.parametrize("value", [None, -1, 2**70, 1e300, "x", b"toolong", b"", [1], bytearray(3), True])
def test_invalid_values_fail_as_in_plain_struct(value):
    for field, _ in CONSTRUCTS_OWN:
        fields = ["before" / c.Int8un, "tested" / field]
        values = {"before": 1, "tested": value}
        expected = outcome(c.Struct(*fields).build, values)
        assert outcome(FastStruct(*fields).build, values) == expected, field
        if expected == FAILED and type(field) is not c.Bytes:  # `encode` extends short byte arrays.
            with pytest.raises(InvalidParam, match=r"^own request\.tested"):
                ServiceMessages("samples").request("own", 1, *fields).encode(**values)


def test_user_hook_is_called_when_a_field_is_parsed():
    seen = []
    hooked = ("second" / c.Int8un) * (lambda obj, _: seen.append(obj))
    FastStruct("first" / c.Int8un, hooked).parse(b"\x01\x02")
    assert seen == [2]
