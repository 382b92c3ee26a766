"""The interface that a connection needs from a transport.

No transport method blocks. A transport registers its sockets with the connection's epoll object in
edge-triggered mode, and tasks only ever wait on that object. Whichever epoll event wakes a task, the task
checks for responses, events and disconnects. This is how a task notices a response in shared memory, even
though the server sends no notification for it.
"""

from __future__ import annotations

import fcntl
import select
import socket
import struct
import termios
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from ..ring.memory import Memory, check_lengths
from ..ring.sockets import hang_up
from ..types import TransportName

EDGES: Final = select.EPOLLIN | select.EPOLLOUT | select.EPOLLRDHUP | select.EPOLLET

FLOW_CONTROL_TRY_AGAIN: Final = 1
"""The flow control level at which libqb's client refuses to send (`fc_enable_max`). At level 2, which
corosync sets during synchronization, the client still sends requests, but they wait in the ring."""

FLOW_CONTROL_PAUSED: Final = 2
"""The flow control level at which the server leaves requests unread.

The C libraries still send requests at this level. The only exception is libcpg, which refuses to multicast.
"""

DAEMON_GONE_HINT: Final = "it may have stopped or crashed; check its log and reconnect"

_BEING_FREED: Final = 1
"""The value that TIOCOUTQ reports if the data has been read but not freed yet. The kernel's `sock_wfree`
leaves the count at 1 while it wakes the sender. There's no risk of confusing this with one unread byte,
because the count includes the kernel's overhead for each buffer. Even a single unread byte counts as several
hundred."""


class Transport(Protocol):
    """Carries the messages of one connection.

    With shared memory, writing a message doesn't wake the peer, so that transport also sends notification
    bytes. The default implementations in this class are for transports that don't need such notifications.
    """

    name: TransportName
    """The value of `system.qb_ipc_type` in corosync.conf that selects this transport."""
    response_capacity: int
    """The space available for the responses to all pending requests, in the same units as `cost`."""
    max_request_size: int
    """The size of the largest request that can be sent, in bytes."""
    max_unanswered: int
    """Maximum number of requests in flight."""
    has_silent_responses: bool = False
    """Whether a response can arrive without immediately triggering an epoll event."""
    event_socket: socket.socket
    """The socket that is readable while an event is pending."""
    request_socket: socket.socket
    """The socket that we send requests on. With shared memory, it only carries their notification bytes."""
    setup_socket: socket.socket
    files: Sequence[Memory]
    """The shared-memory files."""
    cost: Callable[[int], int]
    """A function that takes the size of a response in bytes, and returns how much of `response_capacity` the
    response uses."""
    receive: Callable[[], bytes | None]
    """A function that returns the next response, or None if none has arrived."""

    def check_lengths(self) -> None:
        """Raise `MessageError` if a shared file has been truncated.

        Accessing such a file can cause SIGBUS.
        """
        check_lengths(self.files)

    def flow_control(self) -> int:
        """Return the server's flow control level, or raise `Library` if the server has released the rings."""

    def send(self, messages: Sequence[bytes]) -> int:
        """Send as many of the requests as possible, and return the number sent."""

    def receive_event(self) -> bytes | None:
        """Return the next event, or None if none has arrived."""

    def is_idle(self) -> bool:
        """Return True only if we're sure that there are no messages or notification bytes left to handle."""
        return False

    def exchange_notifications(self) -> None:
        """Send and receive any outstanding notification bytes on the setup socket."""
        return

    def server_has_read_requests(self) -> bool:
        """Return whether the server has read everything from `request_socket`.

        If we can't tell, return True.
        """
        try:
            (unread,) = struct.unpack("=i", fcntl.ioctl(self.request_socket, termios.TIOCOUTQ, bytes(4)))
        except (OSError, ValueError):  # ValueError means that another thread has closed the socket.
            return True
        return bool(unread <= _BEING_FREED)

    def has_untaken_requests(self) -> bool:
        """Return whether the server has yet to start on a request. If we can't tell, return False."""
        return not self.server_has_read_requests()

    def withdraw_last_request(self) -> bool:
        """Try to keep the server from ever reading the latest request, and return whether that succeeded.

        The connection must be closed afterwards.
        """
        return False

    def needs_polling(self) -> bool:
        """Return whether no epoll event will ever follow the next response."""
        return False

    def hang_up(self) -> None:
        """Disconnect from the server without releasing any resources."""
        hang_up(self.setup_socket)

    def close(self, *, server_gone: bool) -> None:
        """Release everything except the setup socket. If `server_gone`, also remove the server's files."""

    def close_copy(self) -> None:
        """Release the resources that a forked child has inherited, without modifying shared state."""
