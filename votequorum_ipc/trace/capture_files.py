"""Low-level file I/O for recordings. We write pcap, and read both pcap (with dpkt) and pcapng."""

from __future__ import annotations

import contextlib
import gzip
import io
import struct
import zlib
from collections.abc import Iterator
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Final

from .._util.extras import missing_package
from .._util.printing import split_timestamp
from ..errors import MessageError, NotSupported
from . import pcapng

LINK_TYPE: Final = 147
"""LINKTYPE_USER0, which is reserved for private use. Our dissector is registered for this link type."""

MAX_PACKET_SIZE: Final = 262_144
"""Wireshark's packet size limit for our link type.

Wireshark enforces this limit even if the file declares a larger snapshot length.
"""

MAX_READ_SIZE: Final = 1 << 25
"""The largest packet that we read. This exceeds `MAX_PACKET_SIZE` because version 1 of our format didn't
split large messages."""

# See pcap-savefile(5).
_FILE_HEADER: Final = struct.Struct("=IHHiIII")
_PACKET_HEADER: Final = struct.Struct("=IIII")
_PCAP_MAGIC: Final = 0xA1B2C3D4
_PCAP_VERSION: Final = (2, 4)

_MICROSECONDS: Final = 1_000_000
_MAX_TIMESTAMP: Final = 2**32

_GZIP_MAGIC: Final = b"\x1f\x8b"
_UNSUPPORTED_COMPRESSION: Final = {b"\x28\xb5\x2f\xfd": "zstd", b"\x04\x22\x4d\x18": "lz4", b"\xfd7zX": "xz"}
_MAGIC_SIZE: Final = 4


def file_header() -> bytes:
    return _FILE_HEADER.pack(_PCAP_MAGIC, *_PCAP_VERSION, 0, 0, MAX_PACKET_SIZE, LINK_TYPE)


def packet_record(timestamp: float, data: bytes) -> bytes:
    seconds, microseconds = split_timestamp(timestamp)
    return _PACKET_HEADER.pack(seconds, microseconds, len(data), len(data)) + data


def read_packets(path: Path) -> Iterator[tuple[int, float, bytes]]:
    """Yield the number, timestamp and data of our packets in a pcap or pcapng file, which may be gzipped.

    Packets of other link types are skipped, so that a recording can be merged with a network capture. They
    are still numbered, as in Wireshark.

    Raises:
        OSError: If the file cannot be read.
        MessageError: If the format is unsupported, the file is corrupt or truncated, or all of its packets
            have other link types.
        NotSupported: If dpkt is needed but not installed.
    """
    link_types = set()
    with _open_decompressed(path) as file:
        try:
            if file.peek(_MAGIC_SIZE).startswith(pcapng.MAGIC):
                packets = pcapng.packets(_StrictReader(file).read)
            else:
                packets = _pcap_packets(_StrictReader(file))
            for number, packet in enumerate(packets, 1):
                link_types.add(packet.link_type)
                if packet.link_type == LINK_TYPE:
                    yield number, _normalize_timestamp(packet.timestamp), packet.data
        except EOFError as error:
            raise MessageError("the file is truncated") from error
        except (ValueError, struct.error, gzip.BadGzipFile, zlib.error) as error:
            raise MessageError("the file is corrupt") from error
    if link_types and LINK_TYPE not in link_types:
        raise _wrong_link_type(min(link_types))


def _pcap_packets(file: _StrictReader) -> Iterator[pcapng.Packet]:
    try:
        import dpkt  # part of the cli extra
    except ImportError:
        raise NotSupported(missing_package("reading a recording", "dpkt", extra="cli")) from None

    try:
        reader = dpkt.pcap.Reader(file)
    except (ValueError, EOFError, dpkt.Error):
        raise MessageError("not a pcap or pcapng file") from None
    if reader.datalink() != LINK_TYPE:
        raise _wrong_link_type(reader.datalink())
    try:
        for timestamp, data in reader:
            yield pcapng.Packet(LINK_TYPE, timestamp, data)
    except dpkt.Error as error:
        raise MessageError("the file is corrupt") from error


def _wrong_link_type(link_type: int) -> MessageError:
    return MessageError(
        f"this file was not created by the 'trace' command: the link type is {link_type}, not USER0"
    )


@contextlib.contextmanager
def _open_decompressed(path: Path) -> Iterator[io.BufferedReader | gzip.GzipFile]:
    with path.open("rb") as file:
        magic = file.peek(_MAGIC_SIZE)[:_MAGIC_SIZE]
        if magic in _UNSUPPORTED_COMPRESSION:
            raise MessageError(f"compressed with {_UNSUPPORTED_COMPRESSION[magic]}; decompress it first")
        if magic.startswith(_GZIP_MAGIC):
            with gzip.GzipFile(fileobj=file) as decompressed:
                yield decompressed
        else:
            yield file


def _normalize_timestamp(timestamp: float | Decimal | Fraction) -> float:
    """Round to microseconds, so that pcap and pcapng files give the same timestamps."""
    seconds, microseconds = divmod(round(timestamp * _MICROSECONDS), _MICROSECONDS)
    if not 0 <= seconds < _MAX_TIMESTAMP:
        raise ValueError(f"timestamp out of range: {timestamp}")
    return seconds + microseconds / _MICROSECONDS


class _StrictReader:
    """Wraps a file to catch invalid lengths and short reads, because dpkt doesn't check for either."""

    def __init__(self, file: io.BufferedIOBase) -> None:
        self._file = file

    def read(self, size: int) -> bytes:
        if not 0 <= size <= MAX_READ_SIZE:
            raise ValueError(f"invalid length: {size}")
        data = self._file.read(size)
        if 0 < len(data) < size:
            raise EOFError
        return data
