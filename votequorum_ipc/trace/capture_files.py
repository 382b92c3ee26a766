"""Low-level file I/O for recordings. We write pcap ourselves, and read pcap and pcapng with dpkt."""

from __future__ import annotations

import contextlib
import gzip
import io
import struct
import zlib
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Final

from .._util.printing import split_timestamp
from ..errors import MessageError, NotSupported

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
_PCAPNG_MAGIC: Final = b"\n\r\r\n"
_UNSUPPORTED_COMPRESSION: Final = {b"\x28\xb5\x2f\xfd": "zstd", b"\x04\x22\x4d\x18": "lz4", b"\xfd7zX": "xz"}
_MAGIC_SIZE: Final = 4


def file_header() -> bytes:
    return _FILE_HEADER.pack(_PCAP_MAGIC, *_PCAP_VERSION, 0, 0, MAX_PACKET_SIZE, LINK_TYPE)


def packet_record(timestamp: float, data: bytes) -> bytes:
    seconds, microseconds = split_timestamp(timestamp)
    return _PACKET_HEADER.pack(seconds, microseconds, len(data), len(data)) + data


def read_packets(path: Path) -> Iterator[tuple[float, bytes]]:
    """Yield the timestamp and data of each packet in a pcap or pcapng file, which may be gzipped.

    Raises:
        OSError: If the file cannot be read.
        MessageError: If the format or link type is unsupported, or the file is corrupt or truncated.
        NotSupported: If dpkt is not installed.
    """
    try:
        import dpkt  # part of the cli extra
    except ImportError:
        raise NotSupported(
            "reading a recording requires dpkt; run: pip install 'votequorum-ipc[cli]'"
        ) from None

    with _open_decompressed(path) as file:
        try:
            if file.peek(_MAGIC_SIZE).startswith(_PCAPNG_MAGIC):
                reader_class = dpkt.pcapng.Reader
            else:
                reader_class = dpkt.pcap.Reader
            try:
                reader = reader_class(_StrictReader(file))
            except (ValueError, EOFError, dpkt.Error):
                raise MessageError("not a pcap or pcapng file") from None
            if reader.datalink() != LINK_TYPE:
                raise MessageError(
                    "this file was not created by the 'trace' command: "
                    f"the link type is {reader.datalink()}, not USER0"
                )
            for timestamp, data in reader:
                yield _normalize_timestamp(timestamp), data
        except EOFError as error:
            raise MessageError("the file is truncated") from error
        except (ValueError, struct.error, gzip.BadGzipFile, zlib.error, dpkt.Error) as error:
            raise MessageError("the file is corrupt") from error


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


def _normalize_timestamp(timestamp: float | Decimal) -> float:
    """Round to microseconds, so that pcap and pcapng files give the same timestamps."""
    if not 0 <= timestamp < _MAX_TIMESTAMP:
        raise ValueError(f"timestamp out of range: {timestamp}")
    seconds, microseconds = divmod(round(timestamp * _MICROSECONDS), _MICROSECONDS)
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
