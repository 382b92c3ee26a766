"""Each check of the `codec` target notices a bug that passes the other checks."""

import pytest

from fuzz.targets import codec
from votequorum_ipc.errors import MessageError
from votequorum_ipc.strategies.cases import AlmostValid, Frame, Lie
from votequorum_ipc.wire import votequorum

SETVOTES = Frame("votequorum", "setvotes request", {"votes": 2, "nodeid": 3})
REGISTER = Frame("votequorum", "qdevice_register request", {"name": "a"})
MEMBERS = Frame("quorum", "notification event", {"error": 0, "quorate": 1, "ring_seq": 4, "view_list": (1,)})

OTHER_VOTES = AlmostValid(SETVOTES, Lie.FIELD, "votes", 5)
DIRTY_PADDING = AlmostValid(REGISTER, Lie.PADDING, "name", b"x")
MALFORMED = [
    AlmostValid(SETVOTES, Lie.SIZE, "size", 0),
    AlmostValid(SETVOTES, Lie.ID, "id", 99),
    AlmostValid(MEMBERS, Lie.COUNT, "view_list_entries", 2),
    AlmostValid(REGISTER, Lie.TERMINATOR, "name", b"x" * 255),
]

mutated_or_raw = pytest.mark.parametrize("case", [OTHER_VOTES, bytes(OTHER_VOTES)], ids=["mutated", "raw"])

check = codec.Codec().check


@pytest.fixture
def plant(monkeypatch):
    """A function that replaces a layout's `decode` or `encode`."""
    return lambda layout, name, function: monkeypatch.setitem(vars(layout), name, function)


def raising(error):
    def decode(data):
        raise error

    return decode


@pytest.mark.parametrize("case", [SETVOTES, OTHER_VOTES, DIRTY_PADDING, *MALFORMED, b"", bytes(SETVOTES)])
def test_correct_codec_passes(case):
    check(case)


@pytest.mark.parametrize("case", [SETVOTES, OTHER_VOTES, bytes(SETVOTES)], ids=["valid", "mutated", "raw"])
def test_wrong_value_fails(plant, case):
    decode = SETVOTES.layout.decode
    plant(SETVOTES.layout, "decode", lambda data: decode(data)._replace(nodeid=0))
    with pytest.raises(AssertionError, match="wrong values"):
        check(case)


def test_wrong_message_id_fails(monkeypatch):
    monkeypatch.setattr(codec, "message_id", lambda data: 99)
    with pytest.raises(AssertionError, match="wrong message id"):
        check(SETVOTES)


def test_encoder_with_dirty_padding_fails(plant):
    data = bytes(DIRTY_PADDING)
    plant(REGISTER.layout, "encode", lambda **fields: data)
    with pytest.raises(AssertionError, match="wrong encoding"):
        check(REGISTER)


@pytest.mark.parametrize("case", MALFORMED, ids=lambda case: case.lie.value)
def test_accepted_malformation_fails(plant, case):
    plant(case.layout, "decode", lambda data: "accepted")
    with pytest.raises(AssertionError, match="accepted"):
        check(case)


def test_rejected_padding_fails(plant):
    decode = REGISTER.layout.decode

    def strict(data):
        if data != bytes(REGISTER):
            raise MessageError("is followed by garbage", field="name")
        return decode(data)

    plant(REGISTER.layout, "decode", strict)
    with pytest.raises(AssertionError, match="padding changes the result"):
        check(DIRTY_PADDING)


@mutated_or_raw
def test_foreign_exception_fails(plant, case):
    plant(SETVOTES.layout, "decode", raising(IndexError()))
    with pytest.raises(IndexError):
        check(case)


@mutated_or_raw
def test_error_without_field_fails(plant, case):
    plant(SETVOTES.layout, "decode", raising(MessageError("invalid")))
    with pytest.raises(AssertionError, match="decoding error has no field"):
        check(case)


def test_error_text_without_field_fails(plant):
    class VagueError(MessageError):
        def __str__(self):
            return "invalid"

    plant(SETVOTES.layout, "decode", raising(VagueError("invalid", field="votes")))
    with pytest.raises(AssertionError, match="error text omits the field"):
        check(OTHER_VOTES)


@mutated_or_raw
@pytest.mark.parametrize("reader", ["message_id", "reply_error"])
def test_header_error_without_field_fails(monkeypatch, case, reader):
    monkeypatch.setattr(codec, reader, raising(MessageError("invalid")))
    with pytest.raises(AssertionError, match="header error has no field"):
        check(case)


def test_large_allocation_fails(plant):
    decode = SETVOTES.layout.decode

    def wasteful(data):
        bytearray(40_000)
        return decode(data)

    plant(SETVOTES.layout, "decode", wasteful)
    with pytest.raises(AssertionError, match="allocated"):
        check(OTHER_VOTES)


def test_rejected_recording_fails(plant):
    """A session starts by decoding the messages that were recorded from corosync."""
    plant(votequorum.GETINFO_RESPONSE, "decode", raising(MessageError("invalid", field="flags")))
    with pytest.raises(AssertionError, match="rejected getinfo response"), codec.TARGETS[0].session():
        pass


def test_misread_recording_fails(plant):
    decode = votequorum.GETINFO.decode
    plant(votequorum.GETINFO, "decode", lambda data: decode(data)._replace(nodeid=-1))
    with pytest.raises(AssertionError, match="wrong values"), codec.TARGETS[0].session():
        pass
