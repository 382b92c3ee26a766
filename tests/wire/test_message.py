"""Tests that message definitions can be used like any other object from the `construct` library."""

import array
import copy
import ctypes
import dataclasses
import io
import pickle
import struct
import subprocess
import sys

import construct as c
import pytest

from protocol_specs.frames import layout_of, load
from votequorum_ipc import InvalidParam, MessageError, wire
from votequorum_ipc.wire import cmap, cpg, quorum, votequorum
from votequorum_ipc.wire.fields import BytesOf, CountOf, ListOf

GETINFO = struct.pack("=i4xi4xI4x", 0, 24, 1)
SETVOTES = struct.pack("=i4xi4xII", 2, 24, 3, 2)


@pytest.fixture
def shop():
    return wire.ServiceMessages("shop")


def test_header_and_list_lengths_are_computed():
    assert votequorum.GETINFO.construct.build({"nodeid": 1}) == GETINFO
    built = quorum.NOTIFICATION.construct.build({"quorate": 1, "ring_seq": 9, "view_list": [4, 5]})
    assert built == struct.pack("=i4xi4xi4xi4xQIII4x", 3, 56, 1, 1, 9, 2, 4, 5)


def test_computed_fields_can_be_overridden():
    """They are used even if they are wrong."""
    values = {"id": 77, "size": 5, "error": 6, "quorate": 1, "ring_seq": 9, "view_list_entries": 1000}
    built = quorum.NOTIFICATION.construct.build(values | {"view_list": [4]})
    assert built == struct.pack("=i4xi4xi4xi4xQII4x", 77, 5, 6, 1, 9, 1000, 4)


@pytest.mark.parametrize(
    ("raw", "field"),
    [
        (SETVOTES, "id"),
        (GETINFO[:20], "size"),
        (GETINFO[:7], "size"),
        (struct.pack("=i4xi4x16x", 0, 32), "size"),
        (struct.pack("=i4xi4x8x", 0, -1), "size"),
    ],
)
def test_invalid_data_raises_construct_exception(raw, field):
    """The exception is also a `MessageError`."""
    for definition in (votequorum.GETINFO.construct, votequorum.GETINFO.construct.compile()):
        with pytest.raises(c.ConstructError) as caught:
            definition.parse(raw)
        assert isinstance(caught.value, MessageError)
        assert caught.value.field.endswith(field)


def test_messages_work_inside_construct_select_class():
    """`construct.Select` picks the definition that matches the message."""
    either = c.Select(votequorum.GETINFO.construct, votequorum.SETVOTES.construct)
    assert either.parse(SETVOTES) == {"id": 2, "size": 24, "votes": 3, "nodeid": 2}


def test_parse_stops_after_size_bytes():
    response = cmap.GET_RESPONSE.encode(value_len=2, type=12, value=b"ab")
    assert [each.value for each in c.GreedyRange(cmap.GET_RESPONSE.construct).parse(response * 3)] == [
        b"ab"
    ] * 3
    stream = io.BytesIO(response + b"rest")
    assert cmap.GET_RESPONSE.construct.parse_stream(stream).value == b"ab"
    assert stream.read() == b"rest"


def test_message_can_be_embedded_in_struct():
    record = c.Struct("time" / c.Int8un, "message" / cpg.MCAST.construct, "end" / c.Const(b"!"))
    built = record.build({"time": 5, "message": {"guarantee": 2, "message": b"hi"}})
    assert built == b"\x05" + cpg.MCAST.encode(guarantee=2, message=b"hi") + b"!"
    assert record.build(record.parse(built)) == built


def test_parsed_node_list_entry_has_nodeid_attribute():
    raw = votequorum.QUORUM_NOTIFICATION.encode(quorate=1, context=0, node_list=[(7, 1)])
    assert votequorum.QUORUM_NOTIFICATION.construct.parse(raw).node_list[0].nodeid == 7


@pytest.mark.parametrize("members", [[], [1, 2], [1, 2, 3, 4]])
def test_edited_message_is_measured_again(members):
    layout = quorum.NOTIFICATION
    message = layout.construct.parse(layout.encode(quorate=1, ring_seq=2, view_list=[1, 2, 3]))
    message.view_list = members
    assert layout.construct.build(message) == layout.encode(quorate=1, ring_seq=2, view_list=members)


def test_edited_size_and_count_are_kept():
    layout = quorum.NOTIFICATION
    fields = {"quorate": 1, "ring_seq": 2, "view_list": [1, 2, 3]}
    message = layout.construct.parse(layout.encode(**fields))
    message.size += 1
    message.view_list_entries = 9
    assert layout.construct.build(message) == layout.encode(**fields, size=61, view_list_entries=9)


@pytest.mark.parametrize("service", wire.SERVICES)
def test_parser_identifies_recorded_messages(service):
    """`from_client` and `from_server` each find the layout of every message in their direction."""
    messages = wire.service_messages(service)
    recorded = [(frame, layout) for frame in load(service) if (layout := layout_of(service, frame))]
    assert recorded
    for frame, layout in recorded:
        definition = messages.from_client if layout.kind is wire.Kind.REQUEST else messages.from_server
        parsed = definition.parse(frame.data)
        assert parsed._layout is layout
        assert definition.parse(definition.build(parsed)) == parsed


def test_error_response_without_body_is_parsed():
    refusal = struct.pack("=i4xi4xi4x", 0, 24, 7)
    assert quorum.MESSAGES.from_server.parse(refusal) == {"id": 0, "size": 24, "error": 7, "body": b""}


def test_parsing_unknown_message_id_raises():
    with pytest.raises(MessageError, match="unknown id 99"):
        quorum.MESSAGES.from_client.parse(struct.pack("=i4xi4x", 99, 16))


@pytest.mark.parametrize(
    "payload", [array.array("I", [1, 2, 3, 4]), bytearray(b"abc"), memoryview(b"abcdef")[::2], [1, 2]]
)
def test_cpg_message_accepts_bytes_like_objects(payload):
    """The length of the payload is counted in bytes, not in items."""
    assert cpg.MCAST.decode(cpg.MCAST.encode(guarantee=2, message=payload)).message == bytes(payload)


def test_range_error_shows_expected_type():
    with pytest.raises(InvalidParam, match=r"^getinfo request\.nodeid: expected uint32, got -1$"):
        votequorum.GETINFO.encode(nodeid=-1)


def test_decode_accepts_any_buffer():
    assert votequorum.GETINFO.decode(array.array("I", GETINFO)).nodeid == 1


def test_message_unpickles_in_another_process():
    program = "import pickle, sys; print(pickle.load(sys.stdin.buffer))"
    pickled = pickle.dumps(votequorum.SETVOTES.decode(SETVOTES))
    done = subprocess.run([sys.executable, "-c", program], input=pickled, capture_output=True, check=True)
    assert done.stdout == b"setvotes_request(votes=3, nodeid=2)\n"


def test_message_definition_can_be_copied():
    """`dataclasses.replace` gives a layout that encodes the new id."""
    assert wire.message_id(dataclasses.replace(votequorum.GETINFO, id=77).encode(nodeid=1)) == 77


def test_identify_recognizes_user_defined_messages(shop):
    order = shop.request("order", 0, "amount" / c.Int32ub)
    receipt = shop.response("order", 0, "text" / c.GreedyBytes)
    assert shop.layouts == (order, receipt)
    assert wire.identify(shop, order.encode(amount=1)) is order
    assert wire.identify(shop, receipt.encode(text=b""), from_server=True) is receipt
    with pytest.raises(ValueError, match="already has a message named 'order request'"):
        shop.request("order", 1)


def test_computed_fields_may_be_omitted(shop):
    count = "count" / c.Rebuild(c.Int8un, c.len_(c.this.numbers))
    layout = shop.request("list", 1, "magic" / c.Const(b"M"), count, "numbers" / c.Int8un[c.this.count])
    assert layout.encode(numbers=[5, 6]) == struct.pack("=i4xi4x", 1, 20) + b"M\x02\x05\x06"


def test_encode_requires_size_if_a_field_depends_on_it(shop):
    """If a field's length is computed from the header's `size`, the caller must pass `size`."""
    layout = shop.request("blob", 1, "data" / c.Bytes(c.this.size - 16))
    assert layout.decode(layout.encode(size=18, data=b"ab")).data == b"ab"
    with pytest.raises(InvalidParam, match=r"blob request\.data"):
        layout.encode(data=b"ab")


def test_decoding_error_includes_field_path(shop):
    """This also holds for nested fields, and for exceptions raised by an adapter."""
    inverse = c.ExprAdapter(c.Int8un, lambda obj, _: 1 / obj, lambda obj, _: int(1 / obj))
    layout = shop.request("odd", 1, "point" / c.Struct("x" / c.OneOf(c.Int8un, [1])), "inverse" / inverse)
    header = struct.pack("=i4xi4x", 1, 18)
    for body, field in [(b"\x02\x01", "odd request.point.x"), (b"\x01\x00", "odd request.inverse")]:
        with pytest.raises(MessageError) as caught:
            layout.decode(header + body)
        assert caught.value.field == field


def test_dump_formats_enums_strings_and_arrays(shop):
    layout = shop.request(
        "order",
        1,
        "color" / c.Enum(c.Int8un, red=1),
        "note" / c.CString("utf8"),
        "points" / c.Struct("x" / c.Int16ub)[1],
    )
    lines = layout.dump(layout.encode(color="red", note="a\n", points=[{"x": 258}])).splitlines()
    assert [" ".join(line.split()) for line in lines[4:]] == [
        "0010 01 color = 'red'",
        r"0011 61 0a 00 note = 'a\n'",
        "0014 01 02 points[0].x = 258",
    ]
    assert layout.dump().splitlines()[-1].split() == ["points", "Struct[1]", "2", "17", "+", "sizeof(note)"]


def pickled(value):
    return pickle.loads(pickle.dumps(value))


@pytest.mark.parametrize("clone", [copy.deepcopy, pickled])
@pytest.mark.parametrize("service", wire.SERVICES)
def test_built_in_messages_can_be_copied(service, clone):
    messages = wire.service_messages(service)
    samples = {layout: frame.data for frame in load(service) if (layout := layout_of(service, frame))}
    for layout, raw in samples.items():
        definition = messages.from_client if layout.kind is wire.Kind.REQUEST else messages.from_server
        parsed = definition.parse(raw)
        assert clone(parsed) == parsed == clone(definition).parse(raw)
        assert clone(parsed)._layout is layout
        if "body" not in parsed:
            assert clone(layout.construct).build(parsed) == layout.construct.build(parsed)
            assert clone(layout.construct).parse(raw) == parsed
    for layout in messages.layouts:
        assert clone(dataclasses.replace(layout)).dump() == layout.dump()


@pytest.mark.parametrize("clone", [copy.deepcopy, pickled])
def test_parsed_message_supports_deepcopy_and_pickle(shop, clone):
    """construct cannot pickle a CString, but it can pickle what a CString has parsed."""
    layout = shop.request("note", 1, "text" / c.CString("utf8"))
    parsed = clone(shop.from_client.parse(layout.encode(text="a")))
    assert parsed.text == "a"
    assert parsed._layout is layout


def test_unpickling_unknown_message_type_raises(shop):
    data = pickle.dumps(shop.request("order", 1)).replace(b"shop", b"chop")
    with pytest.raises(pickle.UnpicklingError, match="declare the order request of service 'chop'"):
        pickle.loads(data)


def test_message_definition_supports_shallow_copy():
    assert copy.copy(votequorum.GETINFO) is not votequorum.GETINFO


@pytest.mark.parametrize("clone", [copy.deepcopy, pickled])
def test_parsing_and_building_errors_can_be_copied(clone):
    definition = cpg.MCAST.construct
    for fail in (lambda: definition.parse(GETINFO), lambda: definition.build({"guarantee": 0, "message": 1})):
        with pytest.raises(c.ConstructError) as caught:
            fail()
        copied = clone(caught.value)
        assert (type(copied), str(copied), copied.path) == (caught.type, str(caught.value), caught.value.path)


@pytest.mark.skipif(c.version < (2, 10, 70), reason="construct's compiled Rebuild can't read later fields")
def test_compiled_struct_fills_in_length_field():
    def compiled(field):
        return c.Struct("count" / CountOf(c.Int8un, "items"), "items" / field).compile()

    blob = compiled(BytesOf("count", most=8))
    assert blob.build({"items": b"abc"}) == b"\x03abc"
    assert compiled(ListOf("count", c.Int16ub, most=8)).build({"items": [1]}) == b"\x01\x00\x01"
    with pytest.raises(InvalidParam, match="needs bytes or a list"):
        blob.build({"items": array.array("I", [1])})


def test_encode_evaluates_each_field_once(shop):
    """Only a field that reads the header makes us build a message twice."""
    serial = iter(range(5))
    fields = ["serial" / c.Rebuild(c.Int8un, lambda _: next(serial)), "rest" / c.RawCopy(c.GreedyBytes)]
    assert shop.request("next", 1, *fields).encode(rest={"value": b"a"}).endswith(b"\x00a")


def test_circular_length_definition_is_rejected(shop):
    layout = shop.request("odd", 1, c.Padding(lambda this: this._io.getvalue()[8] + 1))
    with pytest.raises(InvalidParam, match=r"odd request\.size: the length of the message depends"):
        layout.encode()


def test_ctypes_integer_is_accepted_as_payload():
    class Scalar(ctypes.c_uint32):
        """A buffer with `__index__`, like `numpy.uint32`."""

        def __index__(self):
            return self.value

    assert cpg.MCAST.decode(cpg.MCAST.encode(guarantee=2, message=Scalar(1))).message == struct.pack("=I", 1)


def test_byte_array_is_padded_but_never_cut(shop):
    layout = shop.request("key", 1, "key" / c.Bytes(4))
    assert layout.encode(key=b"abcd")[16:] == b"abcd"
    assert layout.encode(key=b"abc")[16:] == b"abc\0"
    with pytest.raises(InvalidParam, match=r"key request\.key"):
        layout.encode(key=b"abcde")


def test_unrelated_exception_is_not_blamed_on_message(monkeypatch):
    """A signal handler may raise an exception while a message is being converted."""

    def interrupt(*_):
        raise TimeoutError

    layout = cmap.GET_RESPONSE
    raw = layout.encode(value_len=0, type=12, value=b"")
    monkeypatch.setattr(layout.construct, "parse_values", interrupt)
    monkeypatch.setattr(layout.construct, "build_bytes", interrupt)
    with pytest.raises(TimeoutError):
        layout.decode(raw)
    with pytest.raises(TimeoutError):
        layout.encode(value_len=0, type=12, value=b"")
