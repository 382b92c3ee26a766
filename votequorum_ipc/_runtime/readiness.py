"""The file descriptor behind `Connection.fileno`, which is readable while an event is pending.

While an event is still in the transport, the transport's event socket is readable. Once we have moved the
event to our own queue, we set a `PollableFlag`. An epoll object watches both the socket and the flag.
"""

from __future__ import annotations

import contextlib
import select
import socket

from ..errors import error_from_errno
from .polling import PollableFlag, new_epoll


class Readiness:
    """An epoll object that is readable when an event is pending or the daemon has disconnected."""

    def __init__(self, event_socket: socket.socket, setup_socket: socket.socket) -> None:
        try:
            with contextlib.ExitStack() as cleanup:
                self._has_queued_events = PollableFlag()
                cleanup.callback(self._has_queued_events.close)
                self._epoll = cleanup.enter_context(new_epoll())
                self._epoll.register(self._has_queued_events, select.EPOLLIN)
                self._epoll.register(event_socket, select.EPOLLIN | select.EPOLLRDHUP)
                if event_socket is not setup_socket:
                    self._epoll.register(setup_socket, select.EPOLLRDHUP)
                cleanup.pop_all()
        except OSError as error:
            message = f"cannot create a file descriptor to poll: {error.strerror}"
            raise error_from_errno(error.errno, message) from error

    def fileno(self) -> int:
        return self._epoll.fileno()

    def set(self, has_queued_events: bool) -> None:
        """Record whether events are queued in this process."""
        if has_queued_events:
            self._has_queued_events.set()
        else:
            self._has_queued_events.clear()

    def close(self) -> None:
        """Close the file descriptors. Call `Backend.closing` first to notify the event loop."""
        self._epoll.close()
        self._has_queued_events.close()
