"""libqb's ring buffer.

Strategy: a ring is two files, `<stem>-header` and `<stem>-data`. One process writes chunks, another reads
them; the writer owns `write_pt`, the reader owns `read_pt`, and both count 4-byte words. The semaphore
publishes a chunk and counts the chunks that wait; the other end uses that count as its queue's length.

Trust: the other end can write anything into the ring at any time, and can truncate its files. Sizes are read
from the files once and kept in our own memory; every pointer, length and magic is checked each time it is
read. How the files are touched depends on who is at the other end; see `memory` and `semaphore`. A ring that
is opened as `trusted` is mapped. Its user checks the lengths of its `files`; truncating a file between that
check and an access is fatal. A ring that is not trusted survives everything.

Order: the semaphore's operations are barriers between the two ends. But the reader's last step, the store of
`read_pt`, comes after both. It gives the chunk's space back to the writer, so the copy must be complete by
then. A processor such as aarch64 may make that store visible before the loads of the copy; see `_loads`.
libqb's reader also clears the chunk's size and marks it reclaimed. Nothing ever reads these: a writer decides
by the pointers alone, and a reader here checks the pointers before it looks at the magic. So these two
stores, which would need the same order, are left out.

Sources: libqb's lib/ringbuffer.c and lib/ringbuffer_int.h; `protocol_specs/libqb-ipc.md`.
"""

from __future__ import annotations

import contextlib
import functools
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
"""Bytes that must be free beyond a chunk's data: its header, and a word to round the data up to whole
words."""

_PADDING: Final = (b"", bytes(3), bytes(2), bytes(1))
"""What follows a message in its chunk, by the remainder of its length."""

_FORCED_ALIGNMENT: Final = max(mmap.PAGESIZE, 16 << 10)
_ALIGNMENT: Final = _FORCED_ALIGNMENT if MACHINE.startswith("ppc") else mmap.PAGESIZE
"""What libqb rounds rings up to: whole pages, and more if it was built with QB_FORCE_SHM_ALIGN."""

_WRITE_PT: Final = offset_of(RING_HEADER, "write_pt") // WORD
_READ_PT: Final = offset_of(RING_HEADER, "read_pt") // WORD
_WORD_SIZE: Final = offset_of(RING_HEADER, "word_size") // WORD
_REF_COUNT: Final = offset_of(RING_HEADER, "ref_count") // WORD
_FLOW_CONTROL: Final = offset_of(RING_HEADER, "flow_control") // WORD
_SEM: Final = offset_of(RING_HEADER, "posted_sem") // WORD
_HDR_PATH: Final = offset_of(RING_HEADER, "hdr_path")
_DATA_PATH: Final = offset_of(RING_HEADER, "data_path")


def ring_words(max_msg_size: int, alignment: int = _ALIGNMENT) -> int:
    """Return the length of a ring in words: one largest message, its margin and a byte more, rounded up."""
    needed = max_msg_size + _MARGIN + 1
    return -(-needed // alignment) * alignment // WORD


@functools.lru_cache(maxsize=64)
def chunk_words(size: int) -> int:
    """Return how many words a chunk of `size` bytes takes in a ring, including its header."""
    return _HEADER_WORDS + -(-size // WORD)


class Ring:
    """One ring, opened or created. Either write to it or read from it, never both.

    `write` and `read` do not wait: they report that there is no room or nothing to read. Each method raises
    `MessageError` for a broken ring.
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
        """Not public: use `open` or `create`."""
        self.files = (header, data)
        self.paths = paths
        """The header file and the data file."""
        self.words = words
        self.max_msg_size = max_msg_size
        self.closed = False
        self._size = words * WORD
        self._header = header.words
        self._data = data.words
        self._content = data.content
        semaphore = (trusted_semaphore if trusted else guarded_semaphore)(header, _SEM)
        self._post, self._try_wait, self.queued = semaphore
        # x86 does not store before it has loaded.
        self._loads = None if MACHINE == "x86_64" else original(threading, "Lock")()
        """A lock that is held. To release it and take it again completes all earlier loads before any later
        store.

        Releasing is a store-release, which waits for the loads before it. Taking is a load-acquire, which
        later stores wait for. And aarch64 keeps a load-acquire after an earlier store-release. Python's locks
        are the C library's semaphores, or (3.13) its own atomics.
        """
        if self._loads is not None:
            self._loads.acquire()

    # --- opening and creating ---

    @classmethod
    def open(cls, stem: str, max_msg_size: int, *, trusted: bool = False) -> Ring:
        """Open a ring that the other end has created, and add this process to its reference count.

        `stem` is a path such as "/dev/shm/qb-1-2-3-abcdef/qb-request-votequorum". `trusted` says that root
        runs the other end. Raises `Library` when a file is missing, `Access` when it may not be opened,
        `MessageError` if this is not a ring of that size.
        """
        check_platform()
        header_path = checked_path(stem + "-header", "header path")
        with contextlib.ExitStack() as undo:
            header = open_memory(header_path, RING_HEADER.sizeof(), trusted=trusted)
            undo.callback(header.close)
            words = header.words[_WORD_SIZE]
            expected = [ring_words(max_msg_size, each) for each in (mmap.PAGESIZE, _FORCED_ALIGNMENT)]
            if words not in expected:
                raise MessageError(f"{words} instead of {expected[0]}", field="ring header.word_size")
            data_path = checked_path(_text(header.content[_DATA_PATH : _DATA_PATH + PATH_MAX]), "data_path")
            if data_path.rpartition("/")[0] != header_path.rpartition("/")[0]:
                raise MessageError(f"{data_path!r} is not beside {header_path!r}", field="data_path")
            data = open_memory(data_path, words * WORD, trusted=trusted)
            undo.callback(data.close)
            ring = cls(header, data, (header_path, data_path), words, max_msg_size, trusted)
            ring.ref_count += 1
            undo.pop_all()
        return ring

    @classmethod
    def create(cls, stem: str, max_msg_size: int) -> Ring:
        """Create both files, mode 0600, as a server does for a client that is not trusted.

        Raises `CsError` if the system refuses.
        """
        check_platform()
        paths = (stem + "-header", stem + "-data")
        words = ring_words(max_msg_size)
        with contextlib.ExitStack() as undo:
            header = create_memory(paths[0], RING_HEADER.sizeof())
            undo.callback(os.unlink, paths[0])
            undo.callback(header.close)
            data = create_memory(paths[1], words * WORD)
            undo.callback(os.unlink, paths[1])
            undo.callback(data.close)
            header.words[_WORD_SIZE] = words
            for place, path in zip((_HDR_PATH, _DATA_PATH), map(os.fsencode, paths), strict=True):
                header.content[place : place + len(path)] = path
            create_semaphore(header, _SEM)
            ring = cls(header, data, paths, words, max_msg_size, trusted=False)
            ring.ref_count = 1
            undo.pop_all()
        return ring

    # --- chunks ---

    def write(self, message: bytes) -> bool:
        """Add a chunk. Returns False if there is no room for it now."""
        if not self.put([message]):
            return False
        self.publish(1)
        return True

    def put(self, messages: Sequence[bytes]) -> int:
        """Add a chunk for each message, as long as there is room, and return how many.

        The reader does not see them before `publish`.
        """
        header, count = self._header, self.words
        write_pt, read_pt = header[_WRITE_PT], header[_READ_PT]
        if write_pt >= count or read_pt >= count:
            raise self._bad_pointer(write_pt)
        used = (write_pt - read_pt) % count
        parts: list[bytes] = []
        for message in messages:
            size = len(message)
            free = count - used - 1 if used else count
            if free * WORD < size + _MARGIN:
                break
            # The semaphore publishes all of this at once. So the order of the stores does not matter, and
            # libqb's "allocated" mark, which no reader can see, is left out.
            parts += (_pack_header(size, CHUNK_COMMITTED), message, _PADDING[size % WORD])
            used += _HEADER_WORDS + (size + 3) // WORD
        chunks = b"".join(parts)
        start = write_pt * WORD
        end = start + len(chunks)
        if end <= self._size:
            self._content[start:end] = chunks
        else:
            room = self._size - start
            self._content[start : self._size] = chunks[:room]
            self._content[0 : end - self._size] = chunks[room:]
        header[_WRITE_PT] = end // WORD % count
        return len(parts) // 3

    def publish(self, count: int) -> None:
        """Let the reader see `count` more chunks."""
        for _ in range(count):
            if self._post():
                raise MessageError("it cannot be incremented", field="ring header.posted_sem")

    def read(self) -> bytes | None:
        """Take and return the next chunk; None if the ring is empty."""
        if self._try_wait():
            return None
        header, data, count = self._header, self._data, self.words
        write_pt, read_pt = header[_WRITE_PT], header[_READ_PT]
        if write_pt >= count or read_pt >= count:
            raise self._bad_pointer(write_pt)
        # Never 0: a writer keeps two words between the pointers of a full ring free.
        used = (write_pt - read_pt) % count
        if not used:
            raise MessageError("it announces a chunk, but the ring is empty", field="ring header.posted_sem")
        size, magic = data[read_pt], data[(read_pt + 1) % count]
        if magic != CHUNK_COMMITTED:
            raise MessageError(f"{magic:#x} instead of {CHUNK_COMMITTED:#x}", field="chunk.magic")
        taken = _HEADER_WORDS + (size + 3) // WORD
        if size > self.max_msg_size or taken > used:
            raise MessageError(f"{size} bytes, but only {used} words are in use", field="chunk.size")
        start = (read_pt + _HEADER_WORDS) % count * WORD
        end = start + size
        if end <= self._size:
            message: bytes = self._content[start:end]
        else:
            message = self._content[start : self._size] + self._content[0 : end - self._size]
        if self._loads is not None:
            self._loads.release()
            self._loads.acquire()
        header[_READ_PT] = (read_pt + taken) % count
        return message

    def _bad_pointer(self, write_pt: int) -> MessageError:
        field = "write_pt" if write_pt >= self.words else "read_pt"
        return MessageError(f"beyond the ring's {self.words} words", field=f"ring header.{field}")

    # --- what both ends share besides chunks ---

    @property
    def ref_count(self) -> int:
        """1 when one end has it open, 2 when both have."""
        return self._header[_REF_COUNT]

    @ref_count.setter
    def ref_count(self, value: int) -> None:
        # Not atomic. Each end changes it only when it opens or closes the ring, and a lost update does no
        # harm: the count is compared only with 2, and both ends are leaving.
        self._header[_REF_COUNT] = value & 0xFFFFFFFF

    @property
    def flow_control(self) -> int:
        """For the request ring: 0 send, 1 try again later, 2 requests are accepted but wait (qb/qbipcs.h)."""
        return self._header[_FLOW_CONTROL]

    @flow_control.setter
    def flow_control(self, value: int) -> None:
        self._header[_FLOW_CONTROL] = value & 0xFFFFFFFF

    def check_length(self) -> None:
        """Raises `MessageError` if a file was truncated, so that an access could be fatal."""
        check_lengths(self.files)

    def close(self, *, count_out: bool = True) -> None:
        """Leave the reference count and unmap the ring. The server, which created the files, removes them;
        see `unlink`.

        With `count_out` False the shared memory is left untouched, and also if a file was truncated or the
        kernel does not tell its length.
        """
        if self.closed:
            return
        self.closed = True
        # These functions hold raw addresses, and would crash the process once the file is unmapped.
        self._post = self._try_wait = _raise_closed
        if count_out:
            with contextlib.suppress(MessageError, OSError):
                self.check_length()
                self.ref_count -= 1
        for file in self.files:
            file.close()

    def unlink(self) -> None:
        """Remove both files, if they are still there."""
        for path in self.paths:
            remove_shared_file(path)


def _raise_closed() -> int:
    raise ValueError("the ring is closed")


def _text(raw: bytes) -> str:
    end = raw.find(b"\0")
    if end < 0:
        raise MessageError("no NUL within its 4096 bytes", field="ring header.data_path")
    return os.fsdecode(raw[:end])
