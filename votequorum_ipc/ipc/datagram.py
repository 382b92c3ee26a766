"""The socket transport: one datagram per message, plus a small control block in shared memory.

Requests and responses share one pair of connected datagram sockets, and events use another. The setup socket
is only used to detect disconnects. Only the peer can send to a connected datagram socket (others get EPERM).
We connect the client's sockets before binding them, so no other process ever has a chance to send to them.

The control block has three counters, one each for requests, responses and events. They count the messages
that have been sent but not yet received. Whenever we receive a response or an event, we decrement its counter
atomically, using a system call. The server doesn't increment the counter until after it has sent the message,
so the value can briefly be -1, just as it can with libqb's client.

The server treats the request counter as the length of its queue. If the count is too low, the server reads
only one request per turn of its main loop, which makes a batch very slow on a busy server. If it is too high,
the whole server blocks to wait for a request that doesn't exist. So, like libqb's client, we increment the
counter for each request, but only after the kernel has accepted the request.

See libqb's lib/ipc_socket.c and `protocol_specs/libqb-ipc.md`.
"""

from __future__ import annotations

import contextlib
import select
import socket
import struct
from collections.abc import Sequence
from typing import Any, Final

from ..errors import Library, MessageError, error_from_errno, is_system_error
from ..ring.files import checked_path, remove_shared
from ..ring.memory import WORD, open_memory
from ..ring.semaphore import atomic_adder
from ..ring.sockets import datagram_socket
from ..wire.parts import offset_of
from ..wire.setup import CONTROL_BLOCK
from .transport import DAEMON_GONE_HINT, EDGES, Transport

_REQUEST_SENT: Final = offset_of(CONTROL_BLOCK, "request.sent") // WORD
_REQUEST_FLOW_CONTROL: Final = offset_of(CONTROL_BLOCK, "request.flow_control") // WORD
_RESPONSE_SENT: Final = offset_of(CONTROL_BLOCK, "response.sent") // WORD
_EVENT_SENT: Final = offset_of(CONTROL_BLOCK, "event.sent") // WORD

_SEND_BUFFER_RESERVE: Final = 32
"""Linux fails with EMSGSIZE if a datagram is larger than SO_SNDBUF minus this (`unix_dgram_sendmsg`)."""

_DATAGRAM_OVERHEAD: Final = 1024
"""An upper bound on the socket buffer space that a datagram needs in addition to its data, in bytes."""

# The server could clear O_NONBLOCK through the file descriptors that `_keep_sockets_bound` passes to it.
_RECEIVE_FLAGS: Final = socket.MSG_DONTWAIT
_SEND_FLAGS: Final = socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL


class SocketTransport(Transport):
    """A transport that sends each message as a datagram on a Unix socket."""

    name = "socket"
    max_unanswered = 128

    def __init__(
        self, setup_socket: socket.socket, response: Any, epoll: select.epoll, *, trusted: bool
    ) -> None:
        """Connect the sockets and open the control block. See `ShmTransport` for the arguments."""
        self.setup_socket = setup_socket
        self._max_msg_size = int(response.max_msg_size)
        self._control_path = checked_path(response.request, "connection response.request")
        base = checked_path(response.response, "connection response.response")
        with contextlib.ExitStack() as cleanup:
            self._control = open_memory(self._control_path, CONTROL_BLOCK.sizeof(), trusted=trusted)
            cleanup.callback(self._control.close)
            self._increment_requests = atomic_adder(self._control, _REQUEST_SENT, 1)
            self._decrement_responses = atomic_adder(self._control, _RESPONSE_SENT, -1)
            self._decrement_events = atomic_adder(self._control, _EVENT_SENT, -1)
            self.request_socket = _connect(f"{base}-response", f"{base}-request", self._max_msg_size)
            cleanup.callback(self.request_socket.close)
            self.event_socket = _connect(f"{base}-event", f"{base}-event-tx", self._max_msg_size)
            cleanup.callback(self.event_socket.close)
            for sock in (self.request_socket, self.event_socket, setup_socket):
                epoll.register(sock, EDGES)
            self._keep_sockets_bound()
            cleanup.pop_all()
        self.files = [self._control]
        # `net.core.wmem_max` may have limited the buffer to less than we asked for.
        buffer_size = self.request_socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
        self.max_request_size = min(self._max_msg_size, buffer_size - _SEND_BUFFER_RESERVE)
        # The server drops a response if it doesn't fit into the server's socket buffer. We can't query that
        # buffer, but ours is the same size.
        self.response_capacity = buffer_size // 2

    def _keep_sockets_bound(self) -> None:
        """Make our datagram sockets outlive this process, until the server closes the connection.

        libqb connects to a socket when it first sends to it. If the socket is gone by then, the whole server
        sleeps for a second per message. So we pass both sockets to the server's event socket, which it never
        reads, and the kernel keeps them open in that socket's queue.
        """
        fds = struct.pack("2i", self.request_socket.fileno(), self.event_socket.fileno())
        try:
            self.event_socket.sendmsg([b""], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, fds)], _SEND_FLAGS)
        except OSError as error:
            # The connection also works if the kernel refuses, for example with ETOOMANYREFS.
            if not is_system_error(error):
                raise

    def cost(self, response_size: int) -> int:
        return response_size + _DATAGRAM_OVERHEAD

    def flow_control(self) -> int:
        return int(self._control.words[_REQUEST_FLOW_CONTROL])

    def send(self, messages: Sequence[bytes]) -> int:
        for count, message in enumerate(messages):
            if not self._send(message):
                return count
        return len(messages)

    def _send(self, message: bytes) -> bool:
        try:
            self.request_socket.send(message, _SEND_FLAGS)
        except BlockingIOError:
            return False
        except OSError as error:
            if not is_system_error(error):
                raise
            raise Library(
                f"the daemon closed the connection ({error.strerror}): {DAEMON_GONE_HINT}"
            ) from error
        self._increment_requests()
        return True

    def receive(self) -> bytes | None:
        response = self._receive(self.request_socket)
        if response is not None:
            self._decrement_responses()
        return response

    def receive_event(self) -> bytes | None:
        event = self._receive(self.event_socket)
        if event is not None:
            self._decrement_events()
        return event

    def _receive(self, sock: socket.socket) -> bytes | None:
        try:
            message = sock.recv(self._max_msg_size + 1, _RECEIVE_FLAGS)
        except (BlockingIOError, ConnectionError):
            # Disconnects are detected on the setup socket.
            return None
        if len(message) > self._max_msg_size:
            raise MessageError(
                f"a message exceeds the limit of {self._max_msg_size} bytes; "
                "connect with a larger max_msg_size",
                field="datagram.size",
            )
        return message

    def close_copy(self) -> None:
        self._control.close()
        self.request_socket.close()
        self.event_socket.close()

    def close(self, *, server_gone: bool) -> None:
        self.close_copy()
        # Like libqb's client, we remove the control file and its directory even if the server is alive. The
        # server has already opened the file, so it no longer needs the path.
        remove_shared(self._control_path)


def _connect(name: str, peer: str, max_msg_size: int) -> socket.socket:
    try:
        return datagram_socket(max_msg_size, name, peer)
    except OSError as error:
        raise error_from_errno(error.errno, f"cannot connect to {peer}: {error.strerror}") from error
