"""Opens, creates and removes shared-memory files.

We only use a path from the peer if it is under /dev/shm and contains no symbolic links. We open each
directory relative to its parent without following links. This way, the peer can't redirect us to another
location, even if it swaps a directory for a link at just the right moment. We trust /dev/shm itself, so that
directory may be a link.
"""

# ruff: noqa: PTH106, PTH108 - importing pathlib would slow down the start of every client

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Iterator
from typing import Final

from ..errors import Library, MessageError, error_from_errno

SHM_DIRECTORY: Final = "/dev/shm/"
"""The directory of libqb's shared files on Linux."""

_DIRECTORY_FLAGS: Final = os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC
_SYMLINK_ERRORS: Final = {errno.ELOOP, errno.ENOTDIR}
"""The errors that open() reports for a symbolic link with O_NOFOLLOW."""


def checked_path(path: str, field: str) -> str:
    """Return `path` if it is normalized and under /dev/shm, and raise `MessageError` otherwise.

    `field` is the name of the message field that the path came from. It appears in the error message.
    """
    if not path.startswith(SHM_DIRECTORY) or os.path.normpath(path) != path:
        raise MessageError(f"{path!r} is not under {SHM_DIRECTORY}", field=field)
    return path


class SharedFileMissing(Library):
    """The peer referred to a file that does not exist in this process's /dev/shm."""

    def __init__(self, path: str) -> None:
        super().__init__(f"the daemon's shared memory is gone: {path}")
        self.path = path


@contextlib.contextmanager
def open_shared_file(path: str, size: int) -> Iterator[int]:
    """Open a shared file whose path came from the peer, and yield its file descriptor.

    Raises:
        SharedFileMissing: The file does not exist.
        Access: Permission was denied.
        TryAgain: Another process holds a lease on the file.
        MessageError: The path is not under /dev/shm, or is not a regular file of exactly `size` bytes.
    """
    fd = _open(path)
    try:
        status = os.fstat(fd)
        if not stat.S_ISREG(status.st_mode) or status.st_size != size:
            message = f"expected a regular file of {size} bytes, got {status.st_size} bytes"
            raise MessageError(message, field=path)
        yield fd
    finally:
        os.close(fd)


def _open(path: str) -> int:
    try:
        with _directory_of(path) as (directory, name):
            # Without O_NONBLOCK, a process with a lease on the file could block this call for 45 seconds.
            flags = os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK
            return os.open(name, flags, dir_fd=directory)
    except FileNotFoundError:
        raise SharedFileMissing(path) from None
    except OSError as error:
        advice = ". Mount /dev/shm writable" if error.errno == errno.EROFS else ""
        raise error_from_errno(error.errno, f"cannot open {path}: {error.strerror}{advice}") from error


@contextlib.contextmanager
def _directory_of(path: str) -> Iterator[tuple[int, str]]:
    """Open the directory that contains `path`, and yield `(directory_fd, file_name)`.

    Raises:
        MessageError: The path is not under /dev/shm, or contains a symbolic link.
        OSError: A directory could not be opened.
    """
    *directories, name = checked_path(path, "shared file")[len(SHM_DIRECTORY) :].split("/")
    fd = os.open(SHM_DIRECTORY, _DIRECTORY_FLAGS)
    try:
        for directory in directories:
            parent = fd
            fd = _open_subdirectory(parent, directory, path)
            os.close(parent)
        yield fd, name
    finally:
        os.close(fd)


def _open_subdirectory(parent: int, name: str, path: str) -> int:
    try:
        return os.open(name, _DIRECTORY_FLAGS | os.O_NOFOLLOW, dir_fd=parent)
    except OSError as error:
        if error.errno in _SYMLINK_ERRORS:
            raise MessageError(
                f"refusing to follow {path!r}: {name!r} is not a directory", field="shared file"
            ) from None
        raise


def remove_shared(*paths: str) -> None:
    """Remove the files, and their connection directory if it ends up empty.

    Ignore errors and unsafe paths.
    """
    for path in paths:
        remove_shared_file(path)
    for directory in {path.rpartition("/")[0] for path in paths}:
        # If the directory is a direct child of /dev/shm, there is no path component that the peer could
        # replace with a link, so we can safely pass the full path to rmdir(). That works even if we are out
        # of file descriptors.
        if f"{directory.rpartition('/')[0]}/" == SHM_DIRECTORY:
            with contextlib.suppress(OSError):
                os.rmdir(directory)


def remove_shared_file(path: str) -> None:
    """Remove a file, ignoring errors and unsafe paths."""
    with contextlib.suppress(OSError, MessageError), _directory_of(path) as (directory, name):
        os.unlink(name, dir_fd=directory)


def create_shared_file(path: str, size: int) -> int:
    """Create a zero-filled file with mode 0600, allocate its pages, and return its file descriptor."""
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        # Allocate the pages now. Otherwise, if /dev/shm is full, the first write would raise SIGBUS.
        os.posix_fallocate(fd, 0, size)
    except BaseException:
        os.close(fd)
        os.unlink(path)
        raise
    return fd
