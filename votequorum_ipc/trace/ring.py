"""Reads a libqb ring buffer passively, while two other processes use it.

We copy new data with `pread`, and then read the write pointer again to check whether the writer may have
wrapped around and overwritten the data in the meantime. We never map or write the files, so the two processes
are not affected. At worst, a corrupt or truncated file makes us raise `MessageError`.

A message stays in the ring until it is overwritten. The consumer clears the size in the chunk header, but we
can still get the size from the message's own header. See lib/ringbuffer.c in libqb.
"""

from __future__ import annotations

import os
import struct
import sys
from typing import Final

from ..errors import MessageError
from ..ring.memory import WORD
from ..ring.semaphore import value_offset
from ..wire.fields import struct_format
from ..wire.parts import offset_of
from ..wire.setup import CHUNK_ALLOCATED, CHUNK_COMMITTED, CHUNK_HEADER, CHUNK_RECLAIMED, RING_HEADER

_CHUNK_HEADER: Final = struct.Struct(struct_format(CHUNK_HEADER))
_POINTERS: Final = struct.Struct("=II")
_INT32: Final = struct.Struct("=i")

_MAGIC_OFFSET: Final = offset_of(CHUNK_HEADER, "magic")
_POINTERS_OFFSET: Final = offset_of(RING_HEADER, "write_pt")
_SEMAPHORE_OFFSET: Final = offset_of(RING_HEADER, "posted_sem")
_FLOW_CONTROL_OFFSET: Final = offset_of(RING_HEADER, "flow_control")
_MESSAGE_SIZE_OFFSET: Final = 8

_ALLOCATED_MAGIC: Final = CHUNK_ALLOCATED.to_bytes(WORD, sys.byteorder)
_COMPLETE_MAGICS: Final = (
    CHUNK_COMMITTED.to_bytes(WORD, sys.byteorder),
    CHUNK_RECLAIMED.to_bytes(WORD, sys.byteorder),
)

_MIN_MESSAGE_SIZE: Final = 16

_MAX_RING_SIZE: Final = 1 << 24
"""Larger rings are rejected. corosync's rings are slightly larger than 1 MiB."""

_MAX_RESYNC_ATTEMPTS: Final = 1000
"""How many starting points `history` tries before giving up.

A starting point may be a false match, because payload data can look like a chunk header.
"""


class WatchedRing:
    """A passive reader of one ring buffer. Positions are measured in 32-bit words, as in libqb.

    This object takes ownership of both file descriptors.

    Args:
        header: The file descriptor of the header file.
        data: The file descriptor of the data file.
        position: The position of the first message to read, or None if it is unknown.
    """

    def __init__(self, header: int, data: int, position: int | None) -> None:
        self._header = header
        self._data = data
        self._size = os.fstat(data).st_size
        self.words = self._size // WORD
        self.position = position
        """The position of the next message to read, or None if it is unknown."""
        self._largest_message = 1024
        """The size of the largest message so far, in bytes, but at least 1024.

        We use this to estimate how much uncommitted data there may be beyond the write pointer.
        """

    def close(self) -> None:
        os.close(self._header)
        os.close(self._data)

    def pointers(self) -> tuple[int, int]:
        """Return the write pointer and the read pointer. Raises `MessageError` if they are invalid."""
        raw = os.pread(self._header, _POINTERS.size, _POINTERS_OFFSET)
        if len(raw) == _POINTERS.size and self._size <= _MAX_RING_SIZE:
            write_pointer, read_pointer = _POINTERS.unpack(raw)
            if write_pointer < self.words and read_pointer < self.words:
                return write_pointer, read_pointer
        raise MessageError("invalid size or pointers", field="ring header")

    def write_pointer(self) -> int:
        return self.pointers()[0]

    def unread_count(self) -> int:
        """Return the number of messages that the consumer has not read."""
        return self._read_int(_SEMAPHORE_OFFSET + value_offset())

    def is_flow_controlled(self) -> bool:
        """Return whether corosync has told the client to stop sending requests."""
        return self._read_int(_FLOW_CONTROL_OFFSET) != 0

    def _read_int(self, offset: int) -> int:
        raw = os.pread(self._header, _INT32.size, offset)
        if len(raw) < _INT32.size:
            return 0
        return int(_INT32.unpack(raw)[0])

    def take(self, end: int | None = None) -> list[bytes] | None:
        """Return the messages written since the last call.

        Args:
            end: The position to stop at. Defaults to the write pointer.

        Returns:
            The messages, or None if we don't know where to start reading or some messages were overwritten.
            If you get None, call `history` to resynchronize.
        """
        if end is None:
            end = self.write_pointer()
        if self.position is None:
            return None
        if end == self.position:
            return []
        raw = self._copy(self.position, end)
        messages, parsed = _parse_chunks(raw, 0)
        self._largest_message = max([self._largest_message, *map(len, messages)])
        # libqb advances the write pointer before it commits a chunk, so the next chunk may be allocated but
        # not yet committed.
        next_magic = raw[parsed + _MAGIC_OFFSET : parsed + _MAGIC_OFFSET + WORD]
        if next_magic not in (b"", _ALLOCATED_MAGIC):
            return None
        if len(raw) + self._possibly_overwritten(end) > self._size:
            return None
        self.position = (self.position + parsed // WORD) % self.words
        return messages

    def history(self, end: int) -> list[bytes]:
        """Return the intact messages before position `end`. The next `take` starts at `end`."""
        self.position = end
        raw = self._copy(end, end)
        start = _align(self._possibly_overwritten(end))
        for _ in range(_MAX_RESYNC_ATTEMPTS):
            start = _find_chunk(raw, start)
            messages, parsed = _parse_chunks(raw, start)
            if parsed == len(raw):
                return messages
            start = max(parsed, start + WORD)
        return []

    def _copy(self, start: int, end: int) -> bytes:
        """Copy the data from `start` to `end`, wrapping around if necessary.

        If `start == end`, copy the whole ring.
        """
        if start < end:
            return os.pread(self._data, (end - start) * WORD, start * WORD)
        return os.pread(self._data, self._size, start * WORD) + os.pread(self._data, end * WORD, 0)

    def _possibly_overwritten(self, end: int) -> int:
        """Estimate how far past position `end` the writer may have written, in bytes."""
        committed = (self.write_pointer() - end) % self.words * WORD
        return committed + self._largest_message + 2 * _MIN_MESSAGE_SIZE


def _align(size: int) -> int:
    """Round up to a multiple of the word size."""
    return (size + WORD - 1) // WORD * WORD


def _find_chunk(raw: bytes, start: int) -> int:
    """Search `raw` for something that looks like a complete chunk, beginning at offset `start`.

    Return the offset of the first match, or `len(raw)` if there is no match.
    """
    first = len(raw)
    for magic in _COMPLETE_MAGICS:
        index = raw.find(magic, start + _MAGIC_OFFSET)
        if index >= 0:
            first = min(first, index - _MAGIC_OFFSET)
    return first


def _parse_chunks(raw: bytes, offset: int) -> tuple[list[bytes], int]:
    """Parse consecutive complete chunks. Return their messages and the offset after the last one."""
    messages = []
    while offset + _CHUNK_HEADER.size + _MIN_MESSAGE_SIZE <= len(raw):
        size, magic = _CHUNK_HEADER.unpack_from(raw, offset)
        start = offset + _CHUNK_HEADER.size
        if size == 0:  # cleared by the consumer
            (size,) = _INT32.unpack_from(raw, start + _MESSAGE_SIZE_OFFSET)
        if (
            magic not in (CHUNK_COMMITTED, CHUNK_RECLAIMED)
            or not _MIN_MESSAGE_SIZE <= size <= len(raw) - start
        ):
            break
        messages.append(raw[start : start + size])
        offset = start + _align(size)
    return messages, offset
