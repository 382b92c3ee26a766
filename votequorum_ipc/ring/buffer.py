"""libqb's ring buffer.

A ring consists of two files, `<stem>-header` and `<stem>-data`. One process writes chunks and another reads
them. The writer owns `write_pt` and the reader owns `read_pt`; both count 4-byte words. The writer publishes
each chunk by posting a semaphore, so the semaphore's value is the length of the queue.

The peer can overwrite the ring or truncate its files at any time. Sizes are therefore read once and kept in
private memory, and every pointer, length and magic number is validated each time it is read. A `trusted` ring
is memory-mapped, so before each use, the caller must check that none of the ring's `files` has been
truncated. If a file is truncated between that check and an access, the process crashes. An untrusted ring is
accessed through system calls, and tolerates anything the peer does. See `memory` and `semaphore`.

The reader first copies a chunk, and then stores a new `read_pt`, which lets the writer reuse the chunk's
space. On a weakly ordered architecture such as aarch64, the store could take effect before the copy has
finished. A semaphore operation would act as a memory barrier, but there is none between these two steps, so
we use `_barrier` instead.

libqb's reader also clears the chunk's size and marks the chunk as reclaimed. We omit those two stores,
because nothing reads them: the writer only uses the pointers, and our reader checks the pointers before the
magic number.

See libqb's lib/ringbuffer.c and lib/ringbuffer_int.h, and `protocol_specs/libqb-ipc.md`.
"""

from __future__ import annotations

import contextlib
import functools
import math
import mmap
import os
import struct
import threading
from collections.abc import Sequence
from typing import Final

from .._util.green import original
from ..errors import MessageError
from ..wire.fields import struct_format
from ..wire.parts import offset_of
from ..wire.setup import CHUNK_COMMITTED, CHUNK_HEADER, PATH_MAX, RING_HEADER
from .files import checked_path, remove_shared_file
from .memory import WORD, Memory, check_lengths, create_memory, open_memory
from .platform import MACHINE, check_platform
from .semaphore import create_semaphore, guarded_semaphore, trusted_semaphore

_HEADER_SIZE: Final[int] = CHUNK_HEADER.sizeof()
_HEADER_WORDS: Final = _HEADER_SIZE // WORD
_pack_header: Final = struct.Struct(struct_format(CHUNK_HEADER)).pack
_MARGIN: Final = (_HEADER_WORDS + 1) * WORD
"""The space that a chunk needs in addition to its data, in bytes: its header, and one word for padding."""

_PADDING: Final = (b"", bytes(3), bytes(2), bytes(1))
"""The padding after a message, indexed by the message's length modulo the word size."""

_FORCED_ALIGNMENT: Final = max(mmap.PAGESIZE, 16 << 10)
_ALIGNMENT: Final = _FORCED_ALIGNMENT if MACHINE.startswith("ppc") else mmap.PAGESIZE
"""libqb rounds ring sizes up to a multiple of the page size. If it was built with QB_FORCE_SHM_ALIGN, it uses
an alignment of at least 16 KiB."""

_WRITE_PT: Final = offset_of(RING_HEADER, "write_pt") // WORD
_READ_PT: Final = offset_of(RING_HEADER, "read_pt") // WORD
_WORD_SIZE: Final = offset_of(RING_HEADER, "word_size") // WORD
_REF_COUNT: Final = offset_of(RING_HEADER, "ref_count") // WORD
_FLOW_CONTROL: Final = offset_of(RING_HEADER, "flow_control") // WORD
_SEM: Final = offset_of(RING_HEADER, "posted_sem") // WORD
_HDR_PATH: Final = offset_of(RING_HEADER, "hdr_path")
_DATA_PATH: Final = offset_of(RING_HEADER, "data_path")


def ring_words(max_msg_size: int, alignment: int = _ALIGNMENT) -> int:
    """Return the size of a ring in words, calculated the same way as in libqb."""
    needed = max_msg_size + _MARGIN + 1
    return math.ceil(needed / alignment) * alignment // WORD


@functools.lru_cache(maxsize=64)
def chunk_words(size: int) -> int:
    """Return the number of words that a message of `size` bytes occupies, including the chunk header."""
    return _HEADER_WORDS + math.ceil(size / WORD)


class Ring:
    """One end of a ring buffer. Use it either for writing or for reading, never both.

    No method blocks. All methods raise `MessageError` if the ring is corrupt.
    """

    def __init__(
        self,
        header: Memory,
        data: Memory,
        paths: tuple[str, str],
        words: int,
        max_msg_size: int,
        trusted: bool,
    ) -> None:
        """For internal use; call `open` or `create` instead."""
        self.files = (header, data)
        self.paths = paths
        """The paths of the header file and the data file."""
        self.words = words
        self.max_msg_size = max_msg_size
        self.closed = False
        self._size = words * WORD
        self._header = header.words
        self._data = data.words
        self._content = data.content
        semaphore = trusted_semaphore(header, _SEM) if trusted else guarded_semaphore(header, _SEM)
        self._post = semaphore.post
        self._try_wait = semaphore.try_wait
        self.queued = semaphore.value
        """A function that returns the number of published chunks that the reader has not taken yet."""
        # Releasing this lock and acquiring it again acts as a memory barrier. Earlier loads must complete
        # before the release (a store-release), and later stores cannot start before the acquisition (a
        # load-acquire). aarch64 never reorders a store-release with a later load-acquire. x86 needs no
        # barrier, because it never moves a store ahead of a load.
        self._barrier: threading.Lock | None = None
        if MACHINE != "x86_64":
            barrier = original(threading, "Lock")()
            barrier.acquire()
            self._barrier = barrier

    # --- opening and creating ---

    @classmethod
    def open(cls, stem: str, max_msg_size: int, *, trusted: bool = False) -> Ring:
        """Open a ring that the peer has created, and increment its reference count.

        Args:
            stem: A path such as "/dev/shm/qb-1-2-3-abcdef/qb-request-votequorum".
            max_msg_size: The message size that the ring was created for.
            trusted: Whether the peer runs as root.

        Raises:
            Library: A file is missing.
            Access: Permission to open a file was denied.
            MessageError: The files are not a ring of the expected size.
        """
        check_platform()
        header_path = checked_path(stem + "-header", "header path")
        with contextlib.ExitStack() as cleanup:
            header = open_memory(header_path, RING_HEADER.sizeof(), trusted=trusted)
            cleanup.callback(header.close)
            words = header.words[_WORD_SIZE]
            expected = [ring_words(max_msg_size, each) for each in (mmap.PAGESIZE, _FORCED_ALIGNMENT)]
            if words not in expected:
                raise MessageError(f"expected {expected[0]}, got {words}", field="ring header.word_size")
            raw_path = header.content[_DATA_PATH : _DATA_PATH + PATH_MAX]
            data_path = checked_path(_decode_path(raw_path), "data_path")
            if data_path.rpartition("/")[0] != header_path.rpartition("/")[0]:
                message = f"{data_path!r} is not in the same directory as {header_path!r}"
                raise MessageError(message, field="data_path")
            data = open_memory(data_path, words * WORD, trusted=trusted)
            cleanup.callback(data.close)
            ring = cls(header, data, (header_path, data_path), words, max_msg_size, trusted)
            ring.ref_count += 1
            cleanup.pop_all()
        return ring

    @classmethod
    def create(cls, stem: str, max_msg_size: int) -> Ring:
        """Create a ring for an untrusted client. Both files get mode 0600.

        Raises:
            CsError: The files could not be created.
        """
        check_platform()
        paths = (stem + "-header", stem + "-data")
        words = ring_words(max_msg_size)
        with contextlib.ExitStack() as cleanup:
            header = create_memory(paths[0], RING_HEADER.sizeof())
            cleanup.callback(os.unlink, paths[0])
            cleanup.callback(header.close)
            data = create_memory(paths[1], words * WORD)
            cleanup.callback(os.unlink, paths[1])
            cleanup.callback(data.close)
            header.words[_WORD_SIZE] = words
            for offset, path in ((_HDR_PATH, paths[0]), (_DATA_PATH, paths[1])):
                encoded = os.fsencode(path)
                header.content[offset : offset + len(encoded)] = encoded
            create_semaphore(header, _SEM)
            ring = cls(header, data, paths, words, max_msg_size, trusted=False)
            ring.ref_count = 1
            cleanup.pop_all()
        return ring

    # --- chunks ---

    def write(self, message: bytes) -> bool:
        """Write and publish one message. Return False if the ring is full."""
        if not self.put([message]):
            return False
        self.publish(1)
        return True

    def put(self, messages: Sequence[bytes]) -> int:
        """Write as many of the messages as fit, and return the number written.

        The reader does not see them until `publish` is called.
        """
        header = self._header
        count = self.words
        write_pt = header[_WRITE_PT]
        read_pt = header[_READ_PT]
        if write_pt >= count or read_pt >= count:
            raise self._bad_pointer(write_pt)
        used = (write_pt - read_pt) % count
        parts: list[bytes] = []
        written = 0
        for message in messages:
            size = len(message)
            free = count - used - 1 if used else count
            if free * WORD < size + _MARGIN:
                break
            # The reader sees nothing until the semaphore is posted, so the order of the stores does not
            # matter, and libqb's intermediate "allocated" state is unnecessary.
            parts += (_pack_header(size, CHUNK_COMMITTED), message, _PADDING[size % WORD])
            used += _HEADER_WORDS + (size + 3) // WORD
            written += 1
        chunks = b"".join(parts)
        start = write_pt * WORD
        end = start + len(chunks)
        if end <= self._size:
            self._content[start:end] = chunks
        else:
            split = self._size - start
            self._content[start : self._size] = chunks[:split]
            self._content[0 : end - self._size] = chunks[split:]
        header[_WRITE_PT] = end // WORD % count
        return written

    def publish(self, count: int) -> None:
        """Make `count` more chunks visible to the reader."""
        for _ in range(count):
            if self._post():
                raise MessageError("sem_post() failed", field="ring header.posted_sem")

    def unpublish(self) -> bool:
        """Keep the reader from taking the last chunk, and return True. Return False if it is too late.

        The ring must not be written to again.
        """
        return not self._try_wait()

    def read(self) -> bytes | None:
        """Remove and return the next message, or return None if the ring is empty."""
        if self._try_wait():
            return None
        header = self._header
        count = self.words
        write_pt = header[_WRITE_PT]
        read_pt = header[_READ_PT]
        if write_pt >= count or read_pt >= count:
            raise self._bad_pointer(write_pt)
        # Equal pointers always mean an empty ring, because the writer always leaves two words free.
        used = (write_pt - read_pt) % count
        if not used:
            raise MessageError(
                "the semaphore is positive, but the ring is empty", field="ring header.posted_sem"
            )
        size = self._data[read_pt]
        magic = self._data[(read_pt + 1) % count]
        if magic != CHUNK_COMMITTED:
            raise MessageError(f"expected {CHUNK_COMMITTED:#x}, got {magic:#x}", field="chunk.magic")
        chunk_size = _HEADER_WORDS + (size + 3) // WORD
        if chunk_size > used:
            raise MessageError(
                f"a message of {size} bytes exceeds the used part of the ring ({used * WORD} bytes)",
                field="chunk.size",
            )
        if size > self.max_msg_size:
            raise MessageError(
                f"a message of {size} bytes exceeds the limit of {self.max_msg_size} bytes; "
                "connect with a larger max_msg_size",
                field="chunk.size",
            )
        start = (read_pt + _HEADER_WORDS) % count * WORD
        end = start + size
        if end <= self._size:
            message: bytes = self._content[start:end]
        else:
            message = self._content[start : self._size] + self._content[0 : end - self._size]
        if self._barrier is not None:
            self._barrier.release()
            self._barrier.acquire()
        header[_READ_PT] = (read_pt + chunk_size) % count
        return message

    def _bad_pointer(self, write_pt: int) -> MessageError:
        field = "write_pt" if write_pt >= self.words else "read_pt"
        return MessageError(f"out of range for a ring of {self.words} words", field=f"ring header.{field}")

    # --- other shared state ---

    @property
    def ref_count(self) -> int:
        """How many ends of the connection have the ring open."""
        return self._header[_REF_COUNT]

    @ref_count.setter
    def ref_count(self, value: int) -> None:
        # This isn't atomic, so an update can be lost if both ends close the ring at the same time. That's
        # harmless, because the count is only used to check whether both ends still have the ring open.
        self._header[_REF_COUNT] = value & 0xFFFFFFFF

    @property
    def flow_control(self) -> int:
        """A request ring's flow control level (qb/qbipcs.h).

        At level 0, flow control is off. At level 1, requests are rejected, and at level 2, they are delayed.
        """
        return self._header[_FLOW_CONTROL]

    @flow_control.setter
    def flow_control(self, value: int) -> None:
        self._header[_FLOW_CONTROL] = value & 0xFFFFFFFF

    def check_length(self) -> None:
        """Raise `MessageError` if a file has been truncated. Accessing such a file can cause SIGBUS."""
        check_lengths(self.files)

    def close(self, *, count_out: bool = True) -> None:
        """Decrement the reference count and unmap the ring. This doesn't remove the files; see `unlink`.

        We skip the decrement if `count_out` is false. We also skip it if one of the ring's files has been
        truncated, because touching the shared memory could then crash the process.
        """
        if self.closed:
            return
        self.closed = True
        # These functions hold raw addresses, so calling them after the file is unmapped would crash the
        # process.
        self._post = self._try_wait = _raise_closed
        if count_out:
            with contextlib.suppress(MessageError, OSError):
                self.check_length()
                self.ref_count -= 1
        for file in self.files:
            file.close()

    def unlink(self) -> None:
        """Remove both files, if they still exist."""
        for path in self.paths:
            remove_shared_file(path)


def _raise_closed() -> int:
    raise ValueError("the ring is closed")


def _decode_path(raw: bytes) -> str:
    end = raw.find(b"\0")
    if end < 0:
        raise MessageError("the path is not NUL-terminated", field="ring header.data_path")
    return os.fsdecode(raw[:end])
