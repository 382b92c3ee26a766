"""Tests for cmap values and strings: what each type can hold, and what is rejected."""

import struct

import pytest

from votequorum_ipc import InvalidParam, MessageError, ValueType
from votequorum_ipc.wire.text import decode_text, encode_text
from votequorum_ipc.wire.values import decode_value, encode_value

INTEGER_RANGES = {
    ValueType.INT8: (-(2**7), 2**7 - 1),
    ValueType.UINT8: (0, 2**8 - 1),
    ValueType.INT16: (-(2**15), 2**15 - 1),
    ValueType.UINT16: (0, 2**16 - 1),
    ValueType.INT32: (-(2**31), 2**31 - 1),
    ValueType.UINT32: (0, 2**32 - 1),
    ValueType.INT64: (-(2**63), 2**63 - 1),
    ValueType.UINT64: (0, 2**64 - 1),
}


@pytest.mark.parametrize(
    ("kind", "value", "raw"),
    [
        (ValueType.FLOAT, 0.5, struct.pack("=f", 0.5)),
        (ValueType.DOUBLE, 1e300, struct.pack("=d", 1e300)),
        (ValueType.STRING, "é\udcff", b"\xc3\xa9\xff\0"),
        (ValueType.BINARY, b"a\0b", b"a\0b"),
    ],
)
def test_value_round_trips(kind, value, raw):
    assert encode_value(kind, value) == raw
    assert decode_value(kind, raw) == value


@pytest.mark.parametrize("kind", INTEGER_RANGES, ids=lambda kind: kind.name)
def test_integer_must_fit_its_type(kind):
    low, high = INTEGER_RANGES[kind]
    for value in (low, high):
        assert decode_value(kind, encode_value(kind, value)) == value
    for value in (low - 1, high + 1):
        with pytest.raises(InvalidParam, match=f"invalid value for cmap type {kind.name}"):
            encode_value(kind, value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (ValueType.FLOAT, 1e300),
        (ValueType.UINT8, "1"),
        (ValueType.STRING, b"text"),
        (ValueType.BINARY, "text"),
        (ValueType.BINARY, 5),
    ],
)
def test_unsuitable_value_is_rejected(kind, value):
    with pytest.raises(InvalidParam, match=f"invalid value for cmap type {kind.name}"):
        encode_value(kind, value)


@pytest.mark.parametrize("type_", [0, 13])
def test_unknown_type_is_rejected(type_):
    with pytest.raises(MessageError, match=f"unknown type {type_}"):
        decode_value(type_, b"")


@pytest.mark.parametrize("size", [3, 5])
def test_number_of_wrong_size_is_rejected(size):
    with pytest.raises(MessageError, match=f"expected 4 bytes, got {size}"):
        decode_value(ValueType.UINT32, bytes(size))


@pytest.mark.parametrize("raw", [b"ab", b"ab\0", b"ab\0cd\0"])
def test_text_ends_at_first_nul(raw):
    assert decode_text(raw) == "ab"


@pytest.mark.parametrize(("text", "reason"), [(b"ab", "key must be a str"), ("\ud800", "key: .* surrogates")])
def test_invalid_text_is_rejected(text, reason):
    with pytest.raises(InvalidParam, match=reason):
        encode_text(text, "key")
