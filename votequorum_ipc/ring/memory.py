"""Access to a shared file, either through a mapping or through system calls.

A mapping is fast, but if the peer truncates the file, an access can raise SIGBUS, which Python cannot
catch. We therefore use `MappedMemory` only when the server runs as root, because such a server could kill
this process anyway.

`GuardedMemory` is used for all other peers. It calls pread() and pwrite(), which don't raise SIGBUS if the
file has been truncated; a read just returns fewer bytes. It does map the file, but only because futex() needs
an address. We never dereference that address ourselves, and futex() just fails with EFAULT if the file has
been truncated. So nothing the peer does to the file can kill this process.

A pread() or pwrite() takes 600 to 800 ns, and an access through a mapping takes 40 ns.
"""

# ruff: noqa: PTH108 - importing pathlib would slow down the start of every client

from __future__ import annotations

import ctypes
import mmap
import os
import struct
import weakref
from collections.abc import Iterable
from typing import Any, Final, Protocol

from ..errors import CsError, MessageError, error_from_errno, is_system_error
from .files import create_shared_file, open_shared_file

WORD: Final = 4
_MIN_PAGE_SIZE: Final = 4096
_UINT32: Final = struct.Struct("=I")

_ZERO_OFFSET: Final = ctypes.c_long(0)

_lseek = ctypes.PyDLL(None).lseek  # PyDLL keeps the GIL
_lseek.restype = ctypes.c_long


class Words(Protocol):
    """An array of uint32 values. `words[2]` starts at byte 8."""

    def __getitem__(self, index: int, /) -> int: ...

    def __setitem__(self, index: int, value: int, /) -> None: ...


class Memory(Protocol):
    """A shared file. Reads and writes raise `MessageError` if they find that it has been truncated."""

    words: Words
    """The contents of the file, as an array of 32-bit words."""
    content: Any
    """The contents of the file, as bytes. Reading a slice returns a copy."""
    min_length: int
    """The size, in bytes, below which the file counts as truncated. At this size, the mapping is valid."""

    def length(self) -> int:
        """Return the current file size."""

    def address(self, word: int) -> int:
        """Return the address of a word, for use in C calls. It is valid until `close`."""

    def close(self) -> None:
        """Release all resources. The object must not be used afterwards."""


class MappedMemory(Memory):
    """A shared file that is accessed through a memory mapping."""

    def __init__(self, fd: int, size: int) -> None:
        """Map the file. The caller keeps ownership of `fd`."""
        self.content = map_shared(fd, size)
        try:
            self._fd = os.dup(fd)
        except OSError as error:
            raise _mapping_failed(error) from error
        self._close_fd = weakref.finalize(self, os.close, self._fd)
        self._close_fd.atexit = False  # other exit handlers still use the connection
        self.min_length = _min_length(size)
        with memoryview(self.content) as view, view[: size - size % WORD] as whole:
            self.words = whole.cast("I")

    def length(self) -> int:
        # `os.fstat` releases the GIL. Beside a busy thread, getting it back takes 5 ms for each file.
        length: int = _lseek(self._fd, _ZERO_OFFSET, os.SEEK_END)
        if length < 0:
            return os.fstat(self._fd).st_size
        return length

    def address(self, word: int) -> int:
        return _address(self.content) + word * WORD

    def close(self) -> None:
        self.words.release()
        self.content.close()
        fd = self._fd
        self._fd = -1  # so that `length` can never move the position of another file
        # Calling the finalizer would do nothing once the exit handler of `weakref` has run.
        if self._close_fd.detach():
            os.close(fd)


class GuardedMemory(Memory):
    """A shared file that is accessed through system calls.

    Index it with an integer to get a word, or with a slice to get bytes.
    """

    def __init__(self, fd: int, size: int) -> None:
        """Duplicate `fd`. The caller keeps ownership of the original."""
        self.words = self.content = self
        self.min_length = _min_length(size)
        self._size = size
        self._fd = os.dup(fd)
        self._mapping: mmap.mmap | None = None

    def length(self) -> int:
        return os.fstat(self._fd).st_size

    def __getitem__(self, key: Any) -> Any:
        if isinstance(key, slice):
            return self._read(key.start, key.stop - key.start)
        return _UINT32.unpack(self._read(key * WORD, WORD))[0]

    def __setitem__(self, key: Any, value: Any) -> None:
        if isinstance(key, slice):
            # If the file was truncated, writing would extend it again, and the peer would read a message full
            # of zeros.
            check_lengths([self])
            self._write(key.start, value)
        else:
            self._write(key * WORD, _UINT32.pack(value))

    def _read(self, offset: int, size: int) -> bytes:
        data = os.pread(self._fd, size, offset)
        if len(data) != size:
            raise _truncated(offset + len(data))
        return data

    def _write(self, offset: int, data: bytes) -> None:
        try:
            os.pwrite(self._fd, data, offset)
        except OSError as error:
            if not is_system_error(error):
                raise
            # This only happens after a truncation, because the file's pages were preallocated.
            raise MessageError(f"write failed: {error.strerror}", field="shared file") from error

    def address(self, word: int) -> int:
        if self._mapping is None:
            self._mapping = map_shared(self._fd, self._size)
        return _address(self._mapping) + word * WORD

    def close(self) -> None:
        os.close(self._fd)
        if self._mapping is not None:
            self._mapping.close()


def check_lengths(files: Iterable[Memory]) -> None:
    """Raise `MessageError` if a file has been truncated. Accessing such a file can cause SIGBUS."""
    for file in files:
        length = file.length()
        if length < file.min_length:
            raise _truncated(length)


def open_memory(path: str, size: int, *, trusted: bool) -> Memory:
    """Open a file that the peer has created. Raises the same errors as `open_shared_file`.

    Don't pass `trusted=True` unless the peer runs as root.
    """
    with open_shared_file(path, size) as fd:
        if trusted:
            return MappedMemory(fd, size)
        return GuardedMemory(fd, size)


def create_memory(path: str, size: int) -> Memory:
    """Create a file with mode 0600. On failure, raise `CsError` and leave no file behind."""
    try:
        fd = create_shared_file(path, size)
    except OSError as error:
        raise error_from_errno(error.errno, f"cannot create {path}: {error.strerror}") from error
    try:
        return GuardedMemory(fd, size)
    except BaseException:
        os.unlink(path)
        raise
    finally:
        os.close(fd)


def map_shared(fd: int, size: int) -> mmap.mmap:
    """Map a shared file for reading and writing, or raise `CsError` on failure."""
    try:
        return mmap.mmap(fd, size, trackfd=False)
    except OSError as error:
        raise _mapping_failed(error) from error
    except ValueError as error:
        raise MessageError(f"truncated to less than {size} bytes", field="shared file") from error


def _mapping_failed(error: OSError) -> CsError:
    return error_from_errno(error.errno, f"cannot map shared memory: {error.strerror}")


def _address(mapping: mmap.mmap) -> int:
    return ctypes.addressof(ctypes.c_char.from_buffer(mapping))


def _min_length(size: int) -> int:
    # We can't require the full size, because libqb's client truncates the header file to 8248 bytes if the
    # ring has no user data. To avoid SIGBUS, the file only has to reach into the last page of the mapping.
    # We don't use this machine's page size, because a file that fits into one page could shrink to one byte.
    return (size - 1) // _MIN_PAGE_SIZE * _MIN_PAGE_SIZE + 1


def _truncated(length: int) -> MessageError:
    return MessageError(f"truncated to {length} bytes", field="shared file")
