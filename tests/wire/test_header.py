"""A message's header is checked before its body is read."""

import io
import struct

import construct as c
import pytest

from votequorum_ipc import InvalidParam, MessageError, wire
from votequorum_ipc.wire import Kind, Layout, message_id, quorum, reply_error, votequorum
from votequorum_ipc.wire.fields import BytesOf, CountOf, RestOfMessage
from votequorum_ipc.wire.header import pad_request


def header(id_, size):
    return struct.pack("=i4xi4x", id_, size)


def response_header(id_, size, error):
    return header(id_, size) + struct.pack("=i4x", error)


@pytest.fixture
def shop():
    return wire.ServiceMessages("shop")


# --- any message ---


def test_id_needs_four_bytes():
    assert message_id(struct.pack("=i", 7)) == 7
    with pytest.raises(MessageError, match="expected at least 4 bytes, got 3"):
        message_id(bytes(3))


def test_error_needs_whole_header():
    assert reply_error(response_header(0, 24, 6)) == 6
    with pytest.raises(MessageError, match="expected at least 24 bytes, got 23"):
        reply_error(response_header(0, 23, 6)[:23])


@pytest.mark.parametrize("size", [24, 26])
def test_error_needs_correct_size(size):
    with pytest.raises(MessageError, match=f"header says {size} bytes, got 25"):
        reply_error(response_header(0, size, 1) + b"x")


def test_padded_request_has_new_size():
    assert pad_request(header(7, 17) + b"x", 20) == header(7, 20) + b"x\0\0\0"


# --- parsing a stream ---


@pytest.fixture(params=["layout", "service"])
def parser(request, shop):
    """A parser for a request with id 1 and a size of 16 to 20 bytes."""
    layout = shop.request("note", 1, "text" / RestOfMessage(most=4))
    return layout.construct if request.param == "layout" else shop.from_client


@pytest.mark.parametrize("text", [b"", b"abcd"])
def test_smallest_and_largest_size_are_parsed(parser, text):
    assert parser.parse(header(1, 16 + len(text)) + text).text == text


@pytest.mark.parametrize(
    ("id_", "size", "reason"),
    [(1, 15, "at least 16 bytes, got 15"), (1, 21, "at most 20 bytes, got 21"), (2, 20, r"\bid\b")],
)
def test_body_is_not_read_after_bad_header(parser, id_, size, reason):
    stream = io.BytesIO(header(id_, size) + bytes(100))
    with pytest.raises(MessageError, match=reason):
        parser.parse_stream(stream)
    assert stream.tell() == 16


@pytest.mark.parametrize(
    ("length", "reason"), [(15, "at least 16 bytes, got 15"), (19, "says 20 bytes, got 19")]
)
def test_truncated_stream_raises_stream_error(parser, length, reason):
    """A caller can tell by the type of the error that more data may complete the message."""
    with pytest.raises(c.StreamError, match=reason):
        parser.parse((header(1, 20) + b"abcd")[:length])


def test_shared_id_allows_size_of_largest_layout(shop):
    shop.request("short", 1)
    long = shop.request("long", 1, "number" / c.Int32un)
    assert shop.from_client.parse(long.encode(number=5))._layout is long
    with pytest.raises(MessageError, match="at most 20 bytes"):
        shop.from_client.parse(header(1, 21) + bytes(5))
    unlimited = shop.request("unlimited", 1, "text" / c.GreedyBytes)
    assert shop.from_client.parse(header(1, 21) + bytes(5))._layout is unlimited


def test_identify_compares_sizes(shop):
    fixed = shop.request("fixed", 1, "number" / c.Int8un)
    variable = shop.request("variable", 1, "number" / c.Int32un, "text" / RestOfMessage(most=4))
    found = [wire.identify(shop, header(1, size).ljust(size, b"\0")) for size in (17, 19, 20)]
    assert found == [fixed, fixed, variable]


def test_building_unknown_id_raises():
    with pytest.raises(InvalidParam, match="unknown id 99"):
        quorum.MESSAGES.from_client.build({"id": 99})


@pytest.mark.parametrize(("fitting", "unfit"), [(-(2**31), -(2**31) - 1), (2**31 - 1, 2**31)])
def test_serial_number_must_fit_header(shop, fitting, unfit):
    layout = shop.request("order", None, "id" / c.Int64sn)
    assert message_id(layout.encode(id=fitting)) == fitting
    with pytest.raises(InvalidParam, match="pass the header's as 'header_id'"):
        layout.encode(id=unfit)


# --- decoding one message ---


@pytest.mark.parametrize(("size", "reason"), [(23, "at least 24 bytes, got 23"), (25, "expected 24, got 25")])
def test_fixed_size_must_be_exact(size, reason):
    with pytest.raises(MessageError, match=reason):
        votequorum.GETINFO.decode(header(0, size).ljust(size, b"\0"))


@pytest.mark.parametrize("size", [19, 21])
def test_size_must_match_length(shop, size):
    layout = shop.request("note", 1, "text" / RestOfMessage(most=8))
    with pytest.raises(MessageError, match=f"header says {size} bytes, got 20"):
        layout.decode(header(1, size) + b"abcd")


def test_bytes_after_last_field_are_rejected(shop):
    layout = shop.request("note", 1, "text" / c.CString("utf8"))
    assert layout.decode(header(1, 18) + b"a\0").text == "a"
    with pytest.raises(MessageError, match="header says 19 bytes, but the fields end at 18"):
        layout.decode(header(1, 19) + b"a\0b")


@pytest.mark.parametrize("count", [1, 3])
def test_count_must_match_size(shop, count):
    layout = shop.request("note", 1, "count" / CountOf(c.Int8un, "text"), "text" / BytesOf("count", most=4))
    with pytest.raises(MessageError, match=f"a count of {count} implies a size of {17 + count}"):
        layout.decode(header(1, 19) + bytes([count]) + b"ab")


# --- error responses ---


@pytest.mark.parametrize("error", [0, 1])
def test_successful_response_needs_its_body(error):
    """libqb's own services report success as 0."""
    with pytest.raises(MessageError, match="at least 32 bytes"):
        quorum.MESSAGES.from_server.parse(response_header(0, 24, error))


def test_error_response_needs_whole_header():
    with pytest.raises(MessageError, match="at least 32 bytes, got 23"):
        quorum.MESSAGES.from_server.parse(response_header(0, 23, 7)[:23])


def test_only_error_field_excuses_bad_body(shop):
    """Other messages have unrelated data in the place of a response's `error`."""
    shop.request("order", 1, "error" / c.Int32un, c.Padding(12))
    shop.event("sold", 1, "amount" / c.Int64un, has_error=False)
    for parser in (shop.from_client, shop.from_server):
        with pytest.raises(MessageError, match="at least 32 bytes"):
            parser.parse(response_header(1, 24, 7))


@pytest.mark.parametrize(
    ("id_", "error", "reason"), [(5, 7, "expected 0, got 5"), (0, 9999, "unknown cs_error_t 9999")]
)
def test_dump_checks_header_of_error_response(id_, error, reason):
    with pytest.raises(MessageError, match=reason):
        quorum.GETQUORATE_RESPONSE.dump(response_header(id_, 32, error) + bytes(8))


# --- definitions ---


@pytest.mark.parametrize(
    "fields",
    [["amount" / c.Int64un], ["size" / c.Int64un, "id" / c.Int64un], ["id" / c.Int64un, "size" / c.Int32un]],
)
def test_layout_must_start_with_header(fields):
    with pytest.raises(TypeError, match="must start with the fields of REQUEST_HEADER"):
        Layout("order", Kind.REQUEST, 1, "order", c.Struct(*fields))


def test_layout_may_declare_its_own_header():
    definition = c.Struct("id" / c.Int32sn, c.Padding(4), "size" / c.Int32sn, c.Padding(4))
    assert Layout("order", Kind.REQUEST, 1, "order", definition).encode() == header(1, 16)
