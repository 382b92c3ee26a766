"""Messages whose header id is not their type, such as Pacemaker's, where it is a serial number."""

import struct

import construct as c
import pytest

from votequorum_ipc import InvalidParam, MessageError, wire

MESSAGES = wire.ServiceMessages("serial")
PUT = MESSAGES.request("put", None, "tag" / c.Const(b"P"), "text" / c.GreedyBytes)
OTHER = MESSAGES.request("other", None, "text" / c.GreedyBytes)
PING = MESSAGES.request("ping", 5)
ACK = MESSAGES.response("ack", None)
TICK = MESSAGES.event("tick", None, "count" / c.Int32un)


def request(id_, body):
    return struct.pack("=i4xi4x", id_, 16 + len(body)) + body


@pytest.mark.parametrize("id_", [0, 7, -5, 2**31 - 1])
def test_message_round_trips_with_any_header_id(id_):
    raw = struct.pack("=i4xi4xi4xI", id_, 28, 1, 9)
    assert TICK.encode(id=id_, count=9) == TICK.construct.build({"id": id_, "count": 9}) == raw
    assert TICK.decode(raw)._asdict() == {"id": id_, "error": 1, "count": 9}
    assert TICK.construct.parse(raw).id == id_
    assert TICK.dump(raw).splitlines()[0].endswith(("id = 0x7fffffff", f"id = {id_}"))


def test_omitted_header_id_is_encoded_as_zero():
    assert OTHER.encode(text=b"a") == OTHER.construct.build({"text": b"a"}) == request(0, b"a")


def test_header_id_must_fit_in_int32():
    with pytest.raises(InvalidParam, match=r"^tick event\.id: expected int32"):
        TICK.encode(id=2**31, count=0)


def test_decode_rejects_wrong_message_size():
    with pytest.raises(MessageError, match=r"tick event\.size"):
        TICK.decode(ACK.encode(id=3))


@pytest.mark.parametrize(
    ("raw", "layout"),
    [(request(1, b"Px"), PUT), (request(1, b"Qx"), OTHER), (request(5, b""), PING), (request(5, b"P"), PUT)],
)
def test_request_is_identified_by_its_content(raw, layout):
    assert wire.identify(MESSAGES, raw) is layout
    parsed = MESSAGES.from_client.parse(raw)
    assert parsed._layout is layout
    assert MESSAGES.from_client.build(parsed) == raw


def test_handshake_is_not_mistaken_for_a_request():
    """Requests that accept any id must not shadow the handshake."""
    handshake = wire.setup.CONNECTION_REQUEST
    assert wire.identify(MESSAGES, handshake.encode(max_msg_size=1)) is handshake


def test_header_id_0_is_not_mistaken_for_an_error():
    """Elsewhere, a response with id 0 can mean that the request was refused."""
    assert wire.identify(MESSAGES, ACK.encode(id=0), from_server=True) is ACK


def test_dump_shows_error_code():
    assert "error = 7" in ACK.dump(ACK.encode(id=3, error=7))
