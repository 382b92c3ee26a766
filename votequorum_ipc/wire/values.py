"""Encoding and decoding of cmap values."""

from __future__ import annotations

import struct
from typing import Final

from ..errors import InvalidParam, MessageError
from ..types import Value, ValueType
from .text import decode_text, encode_text

NUMBERS: Final = {
    ValueType.INT8: struct.Struct("=b"),
    ValueType.UINT8: struct.Struct("=B"),
    ValueType.INT16: struct.Struct("=h"),
    ValueType.UINT16: struct.Struct("=H"),
    ValueType.INT32: struct.Struct("=i"),
    ValueType.UINT32: struct.Struct("=I"),
    ValueType.INT64: struct.Struct("=q"),
    ValueType.UINT64: struct.Struct("=Q"),
    ValueType.FLOAT: struct.Struct("=f"),
    ValueType.DOUBLE: struct.Struct("=d"),
}
"""The binary format of each numeric type."""


def decode_value(type_: int, raw: bytes) -> Value:
    """Decode a cmap value whose type is the CMAP_VALUETYPE_* constant `type_`.

    Raises:
        MessageError: If the type is unknown, or a number has the wrong size.
    """
    try:
        kind = ValueType(type_)
    except ValueError:
        raise MessageError(f"unknown type {type_}", field="cmap value.type") from None
    if kind is ValueType.BINARY:
        return raw
    if kind is ValueType.STRING:
        return decode_text(raw)
    number = NUMBERS[kind]
    if len(raw) != number.size:
        raise MessageError(f"expected {number.size} bytes, got {len(raw)}", field="cmap value.value_len")
    value: int | float = number.unpack(raw)[0]
    return value


def encode_value(kind: ValueType, value: Value) -> bytes:
    """Encode a cmap value. A string gets a terminating NUL, and a binary value may be any buffer.

    Raises:
        InvalidParam: If the type cannot hold the value.
    """
    try:
        if kind is ValueType.BINARY:
            return memoryview(value).tobytes()  # type: ignore[arg-type]
        if kind is ValueType.STRING and isinstance(value, str):
            return encode_text(value, "cmap value") + b"\0"
        return NUMBERS[kind].pack(value)
    except (KeyError, OverflowError, TypeError, struct.error) as error:
        raise InvalidParam(f"invalid value for cmap type {kind.name}: {value!r}") from error
