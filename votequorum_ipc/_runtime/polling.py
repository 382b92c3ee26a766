"""File descriptor primitives that keep working after monkey patching by gevent or eventlet.

gevent removes `select.epoll` and replaces `select.poll` with a cooperative version. eventlet removes both,
and only offers a cooperative `select.select`.
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
import sys
from collections.abc import Iterable
from types import BuiltinFunctionType
from typing import Final, Protocol

from .._util.green import original
from .forking import close_in_child, delays_fork

_EVENTFD_INCREMENT: Final = (1).to_bytes(8, sys.byteorder)


def new_epoll() -> select.epoll:
    """Create an epoll object, even if monkey patching has removed `select.epoll`."""
    if hasattr(select, "epoll"):
        return select.epoll()
    epoll: select.epoll = original(select, "epoll")()
    return epoll


class TemporaryEpoll:
    """An epoll object that belongs to no connection. A forked child closes its copy."""

    @delays_fork
    def __init__(self) -> None:
        epoll = new_epoll()
        self.fileno = epoll.fileno
        self.register = epoll.register
        self._epoll = epoll
        close_in_child(self)

    @delays_fork
    def close(self) -> None:
        self._epoll.close()


class Poller(Protocol):
    """The part of `select.poll` that the blocking backend uses."""

    def poll(self, milliseconds: float | None, /) -> object:
        """Wait until a file descriptor is ready. Return a falsy value if the timeout expires first."""


def new_poller(fds: Iterable[int], events: int = select.POLLIN) -> Poller:
    """Return a poller for the given file descriptors.

    Under gevent or eventlet, the poller lets other greenlets run while it waits.
    """
    if not isinstance(select.select, BuiltinFunctionType):
        return _GreenPoller(fds, events)
    poller = select.poll()
    for fd in fds:
        poller.register(fd, events)
    return poller


class _GreenPoller:
    """A poller that waits through the gevent or eventlet hub.

    We wrap the file descriptors in a temporary epoll object, and only give that to the hub. This avoids two
    problems. If another greenlet closes a file descriptor that the hub is watching, gevent's event loop can
    abort. And eventlet does not allow two greenlets to wait for the same file descriptor.
    """

    def __init__(self, fds: Iterable[int], events: int) -> None:
        self._fds = list(fds)
        self._events = events

    def poll(self, milliseconds: float | None, /) -> object:
        with new_epoll() as epoll:
            # We can pass the poll() flags to epoll, because POLLIN and POLLOUT have the same values as
            # EPOLLIN and EPOLLOUT.
            for fd in self._fds:
                epoll.register(fd, self._events)

            # Use poll() if we can, because gevent's select() rejects file descriptors above FD_SETSIZE.
            if hasattr(select, "poll"):
                poller = select.poll()
                poller.register(epoll.fileno(), select.POLLIN)
                return poller.poll(milliseconds)
            seconds = None if milliseconds is None else milliseconds / 1000
            readable, _, _ = select.select([epoll.fileno()], [], [], seconds)
            return readable


class OneShotFlag(socket.socket):
    """A file descriptor that becomes readable when `set` is called, and stays readable.

    This is a socket, and not an eventfd, because a socket object owns its file descriptor from the start. An
    exception from a signal handler therefore can't leak it.
    """

    @delays_fork
    def __init__(self) -> None:
        super().__init__(socket.AF_UNIX, socket.SOCK_DGRAM)
        close_in_child(self)

    @delays_fork
    def close(self) -> None:
        super().close()

    def set(self) -> None:
        """Make the file descriptor readable. Does nothing after `close`."""
        with contextlib.suppress(OSError):
            self.shutdown(socket.SHUT_RD)


class PollableFlag:
    """A flag whose file descriptor is readable while the flag is set.

    This class is not thread-safe, so callers must serialize access.
    """

    def __init__(self) -> None:
        """Create a cleared flag.

        Raises:
            OSError: The process is out of file descriptors.
        """
        self._is_set = False
        self._is_closed = False
        try:
            self._read_fd = self._write_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        except (AttributeError, OSError):
            # Python was built without eventfd(), or a seccomp filter rejects it.
            self._read_fd, self._write_fd = os.pipe()
        close_in_child(self)

    def fileno(self) -> int:
        return self._read_fd

    def set(self) -> None:
        if not self._is_set and not self._is_closed:
            self._is_set = True
            os.write(self._write_fd, _EVENTFD_INCREMENT)

    def clear(self) -> None:
        if self._is_set and not self._is_closed:
            self._is_set = False
            os.read(self._read_fd, len(_EVENTFD_INCREMENT))

    @delays_fork
    def close(self) -> None:
        """Close the file descriptor. Afterwards, all methods do nothing."""
        if self._is_closed:
            return
        self._is_closed = True
        os.close(self._read_fd)
        if self._write_fd != self._read_fd:
            os.close(self._write_fd)
