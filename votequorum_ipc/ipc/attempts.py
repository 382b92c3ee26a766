"""Aborts an object's connection attempts in other tasks when the object is closed.

An attempt may open several connections, deep inside other functions, so we track its sockets with a context
variable. Shutting a socket down ends its handshake or its pending calls under any backend.
"""

from __future__ import annotations

import contextlib
import contextvars
import socket
from collections.abc import Iterator
from typing import Final

from .._runtime.forking import notice_fork
from ..ring.sockets import hang_up

_enclosing: Final = contextvars.ContextVar[tuple[list[socket.socket], ...]]("attempts", default=())
"""The sockets of each attempt that the current task is making."""


class Attempts:
    """The connection attempts that are in progress for one owner."""

    def __init__(self) -> None:
        self._sockets: dict[object, list[socket.socket]] = {}

    @contextlib.contextmanager
    def attempt(self) -> Iterator[None]:
        """Make `abort` apply to the connections that the block opens, until the block ends."""
        key = object()
        outer = _enclosing.get()
        try:
            self._sockets[key] = []
            _enclosing.set((*outer, self._sockets[key]))
            yield
        finally:
            self._sockets.pop(key, None)
            _enclosing.set(outer)

    def abort(self) -> None:
        """Make the attempts in progress fail with `Library`."""
        notice_fork()  # a child must not shut down its parent's sockets
        for sockets in self._sockets.values():
            for sock in sockets:
                hang_up(sock)


def track(sock: socket.socket) -> None:
    """Add a new setup socket to the attempts that the current task is making."""
    for sockets in _enclosing.get():
        sockets.append(sock)
