"""Uses inotify or polling to watch a directory for new and deleted files."""

from __future__ import annotations

import ctypes
import os
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

# See inotify(7).
_IN_CREATE: Final = 0x100
_IN_DELETE: Final = 0x200
_INOTIFY_EVENT: Final = struct.Struct("=iIII")
_READ_SIZE: Final = 1 << 16


class DirectoryEvent(NamedTuple):
    name: str
    is_created: bool
    """True if the entry was created, False if it was deleted."""


class DirectoryWatch:
    """Watches a directory for the lifetime of the process.

    inotify may be unavailable because of a seccomp filter or the fs.inotify.max_user_instances limit. In that
    case, `read` compares directory listings, and misses any entry that is created and deleted between two
    calls.
    """

    def __init__(self, path: str) -> None:
        self._path = path
        self.fd = _inotify_watch(path)
        """A file descriptor that is readable when there are events, or None if the caller must poll."""
        self.initial_names = self._list()
        self._names = self.initial_names

    def read(self) -> Iterator[DirectoryEvent]:
        """Yield the events since the last call, without blocking."""
        if self.fd is not None:
            yield from _read_inotify(self.fd)
            return
        previous = self._names
        self._names = self._list()
        for name in self._names - previous:
            yield DirectoryEvent(name, is_created=True)
        for name in previous - self._names:
            yield DirectoryEvent(name, is_created=False)

    def _list(self) -> set[str]:
        return set(os.listdir(self._path))  # noqa: PTH208


def _inotify_watch(path: str) -> int | None:
    libc = ctypes.CDLL(None)
    if not hasattr(libc, "inotify_init1"):
        return None
    fd: int = libc.inotify_init1(os.O_CLOEXEC | os.O_NONBLOCK)
    if fd < 0:
        return None
    if libc.inotify_add_watch(fd, os.fsencode(path), _IN_CREATE | _IN_DELETE) < 0:
        os.close(fd)
        return None
    return fd


def _read_inotify(fd: int) -> Iterator[DirectoryEvent]:
    try:
        raw = os.read(fd, _READ_SIZE)
    except BlockingIOError:
        return
    offset = 0
    while offset < len(raw):
        _, mask, _, name_length = _INOTIFY_EVENT.unpack_from(raw, offset)
        offset += _INOTIFY_EVENT.size
        name = raw[offset : offset + name_length].rstrip(b"\0")
        offset += name_length
        yield DirectoryEvent(os.fsdecode(name), is_created=bool(mask & _IN_CREATE))
