"""One ring, read from outside while two other processes use it.

Strategy: `pread` copies what is new, and a second look at the write pointer tells whether the writer may have
come round to it meanwhile. Nothing is mapped, counted or written, so the two processes notice nothing.
Whatever they do to their files is at worst a `MessageError` here.

A message stays in the ring after it was read, until it is overwritten. Its reader clears the size in front of
it, but the message has its size, too. Source: libqb's lib/ringbuffer.c.
"""

from __future__ import annotations

import os
import struct
import sys
from typing import Final

from ..errors import MessageError
from ..ring.memory import WORD
from ..ring.semaphore import place_of_value
from ..wire.fields import struct_format
from ..wire.parts import offset_of
from ..wire.setup import (
    CHUNK_ALLOCATED,
    CHUNK_COMMITTED,
    CHUNK_HEADER,
    CHUNK_RECLAIMED,
    RESPONSE,
    RING_HEADER,
)

_SIZE_AND_MAGIC: Final = struct.Struct(struct_format(CHUNK_HEADER))
_MAGIC: Final = offset_of(CHUNK_HEADER, "magic")
_POINTERS: Final = struct.Struct("=II")
_INT: Final = struct.Struct("=i")
_ALLOCATED, *_COMPLETE = (
    mark.to_bytes(WORD, sys.byteorder) for mark in (CHUNK_ALLOCATED, CHUNK_COMMITTED, CHUNK_RECLAIMED)
)
"""The marks of a chunk that is being written, of a complete one, and of one that was read."""
_LEAST_MESSAGE: Final = 16
_MOST_BYTES: Final = 1 << 24
"""The size of the largest ring to read. corosync's rings have little more than 1 MiB."""
_MOST_ATTEMPTS: Final = 1000
"""The most places that `past` tries as the beginning of a message, since data may look like one."""


class WatchedRing:
    """Reads a ring. It owns the descriptors of the ring's two files."""

    def __init__(self, header: int, data: int, place: int | None) -> None:
        self._header, self._data = header, data
        self._size = os.fstat(data).st_size
        self.words = self._size // WORD
        self.place = place
        """The word up to which messages were taken; None if it is not known."""
        self._longest = 1024
        """The size of the longest message so far. Another one of this size may be half written."""

    def close(self) -> None:
        os.close(self._header)
        os.close(self._data)

    def pointers(self) -> tuple[int, int]:
        """Return the words where the next message is written, and where the next one is read."""
        raw = os.pread(self._header, _POINTERS.size, offset_of(RING_HEADER, "write_pt"))
        if len(raw) == _POINTERS.size and self._size <= _MOST_BYTES:
            written, read = _POINTERS.unpack(raw)
            if written < self.words and read < self.words:
                return written, read
        raise MessageError("it makes no sense", field="ring header")

    def waiting(self) -> int:
        """Return how many messages are unread."""
        return self._number(offset_of(RING_HEADER, "posted_sem") + place_of_value())

    def is_held(self) -> bool:
        """Whether corosync accepts no requests from this ring at the moment."""
        return self._number(offset_of(RING_HEADER, "flow_control")) != 0

    def _number(self, place: int) -> int:
        raw = os.pread(self._header, _INT.size, place)
        return int(_INT.unpack(raw)[0]) if len(raw) == _INT.size else 0

    def take(self, end: int | None = None) -> list[bytes] | None:
        """Return the messages since the last call, up to the word `end` if it is given. Returns None if some
        of them were overwritten, or if `place` is not known. Then call `past` to begin again."""
        end = self.pointers()[0] if end is None else end
        if end == self.place or self.place is None:
            return None if self.place is None else []
        raw = self._copy(self.place, end)
        messages, complete = _messages(raw, 0)
        self._longest = max([self._longest, *map(len, messages)])
        # libqb moves the pointer shortly before it marks a message as complete.
        is_broken = raw[complete + _MAGIC :][:WORD] not in (b"", _ALLOCATED)
        if is_broken or len(raw) + self._endangered(end) > self._size:
            return None
        self.place = (self.place + complete // WORD) % self.words
        return messages

    def past(self, end: int) -> list[bytes]:
        """Return the messages before the word `end` that were not overwritten yet. Set `place` to `end`."""
        self.place = end
        raw = self._copy(end, end)
        start = -(-self._endangered(end) // WORD) * WORD
        for _ in range(_MOST_ATTEMPTS):
            marks = (raw.find(mark, start + _MAGIC) - _MAGIC for mark in _COMPLETE)
            start = min((mark for mark in marks if mark >= 0), default=len(raw))
            messages, end = _messages(raw, start)
            if end == len(raw):
                return messages
            start = max(end, start + WORD)
        return []

    def _copy(self, start: int, end: int) -> bytes:
        """Return the words from `start` up to `end`, which may continue at the ring's beginning."""
        if start < end:
            return os.pread(self._data, (end - start) * WORD, start * WORD)
        return os.pread(self._data, self._size, start * WORD) + os.pread(self._data, end * WORD, 0)

    def _endangered(self, end: int) -> int:
        """Return how many bytes after the word `end` may be overwritten by now, or half written."""
        return (self.pointers()[0] - end) % self.words * WORD + self._longest + 2 * _LEAST_MESSAGE


def _messages(raw: bytes, start: int) -> tuple[list[bytes], int]:
    """Return the complete messages in a sequence of chunks, and where the sequence ends."""
    messages = []
    while start + _SIZE_AND_MAGIC.size + _LEAST_MESSAGE <= len(raw):
        size, magic = _SIZE_AND_MAGIC.unpack_from(raw, start)
        begin = start + _SIZE_AND_MAGIC.size
        size = size or _INT.unpack_from(raw, begin + RESPONSE.offsets["size"])[0]
        if magic not in (CHUNK_COMMITTED, CHUNK_RECLAIMED) or not _LEAST_MESSAGE <= size <= len(raw) - begin:
            break
        messages.append(raw[begin : begin + size])
        start = begin + -(-size // WORD) * WORD
    return messages, start
