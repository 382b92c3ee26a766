"""Reads pcapng files (draft-ietf-opsawg-pcapng).

A file is a series of sections. Each section has its own byte order and its own interfaces, and each interface
has its own link type and timestamp resolution. We don't use dpkt's reader, because it applies the properties
of the first interface to every packet.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from decimal import Decimal
from fractions import Fraction
from typing import Final, NamedTuple

MAGIC: Final = b"\n\r\r\n"
"""The type of a section header block, which is the same in both byte orders."""

_BYTE_ORDERS: Final = {b"\x1a\x2b\x3c\x4d": ">", b"\x4d\x3c\x2b\x1a": "<"}
_MAJOR_VERSION: Final = 1

_SECTION_BLOCK: Final = int.from_bytes(MAGIC, "big")
_INTERFACE_BLOCK: Final = 1
_PACKET_HEADERS: Final = {6: "IIII4x", 2: "H2xIII4x"}
"""For enhanced and obsolete packet blocks: the interface, both halves of the timestamp, and the length."""

_MIN_BLOCK_SIZE: Final = 12
_INTERFACE_HEADER: Final = "H6x"
_OPTION_HEADER: Final = "HH"
_IF_TSRESOL: Final = 9
_IF_TSOFFSET: Final = 14
_POWER_OF_TWO: Final = 0x80


class Packet(NamedTuple):
    link_type: int
    timestamp: float | Decimal | Fraction
    data: bytes


class _Interface(NamedTuple):
    link_type: int
    ticks_per_second: int
    offset_seconds: int


def packets(read: Callable[[int], bytes]) -> Iterator[Packet]:
    """Yield the packets of all interfaces. `read` must return the requested number of bytes, or b"".

    Raises:
        EOFError: If the file is truncated.
        ValueError, struct.error: If the file is corrupt.
    """
    interfaces: list[_Interface] = []
    for order, block_type, body in _blocks(read):
        if block_type == _SECTION_BLOCK:
            (version,) = struct.unpack_from(order + "4xH", body)
            if version != _MAJOR_VERSION:
                raise ValueError(f"unknown pcapng version {version}")
            interfaces = []
        elif block_type == _INTERFACE_BLOCK:
            interfaces.append(_parse_interface(order, body))
        elif block_type in _PACKET_HEADERS:
            yield _parse_packet(struct.Struct(order + _PACKET_HEADERS[block_type]), body, interfaces)


def _blocks(read: Callable[[int], bytes]) -> Iterator[tuple[str, int, bytes]]:
    """Yield the byte order, type and body of each block."""
    order = None
    while block := read(_MIN_BLOCK_SIZE):
        if block.startswith(MAGIC):
            order = _BYTE_ORDERS.get(block[8:])
        if order is None:
            raise ValueError("unknown byte order")
        block_type, size = struct.unpack_from(order + "II", block)
        block += read(size - _MIN_BLOCK_SIZE)
        if len(block) < size:
            raise EOFError
        if block[-4:] != block[4:8]:
            raise ValueError("the two lengths of a block differ")
        yield order, block_type, block[8:-4]


def _parse_interface(order: str, body: bytes) -> _Interface:
    (link_type,) = struct.unpack_from(order + _INTERFACE_HEADER, body)
    ticks_per_second = 10**6
    offset_seconds = 0
    for code, value in _options(order, body[struct.calcsize(_INTERFACE_HEADER) :]):
        if code == _IF_TSRESOL:
            (resolution,) = struct.unpack("B", value)
            base = 2 if resolution & _POWER_OF_TWO else 10
            ticks_per_second = base ** (resolution & ~_POWER_OF_TWO)
        elif code == _IF_TSOFFSET:
            (offset_seconds,) = struct.unpack(order + "q", value)
    return _Interface(link_type, ticks_per_second, offset_seconds)


def _options(order: str, data: bytes) -> Iterator[tuple[int, bytes]]:
    header = struct.Struct(order + _OPTION_HEADER)
    position = 0
    while position < len(data):
        code, length = header.unpack_from(data, position)
        position += header.size
        yield code, data[position : position + length]
        padding = -length % 4
        position += length + padding


def _parse_packet(header: struct.Struct, body: bytes, interfaces: list[_Interface]) -> Packet:
    number, high, low, length = header.unpack_from(body)
    if number >= len(interfaces) or header.size + length > len(body):
        raise ValueError("invalid interface or packet length")
    interface = interfaces[number]
    timestamp = interface.offset_seconds + Fraction(high << 32 | low, interface.ticks_per_second)
    return Packet(interface.link_type, timestamp, body[header.size : header.size + length])
