"""The socket transport: one datagram for each message, and a small control block in shared memory.

Strategy: requests and responses share one pair of connected datagram sockets; events have another. The setup
socket only shows when the server is gone. The control block counts messages that were sent and not yet
received. Only the peer can send to a connected datagram socket (others get EPERM), and our sockets are
connected before they get a name.

For each message received, the kernel subtracts one from its count, as an atomic operation on that word alone.
The server counts a message after sending it, so a count may be -1 for a moment, as with libqb's client. The
count of requests is not raised for each request. While no request is unanswered, no other process touches it.
So it is set then, for the first request, and not changed for later ones. The server uses the count as the
length of its queue, and reads the other requests one by one. If the count were too high, the server would
wait in vain.

Sources: libqb's lib/ipc_socket.c; `protocol_specs/libqb-ipc.md`.
"""

from __future__ import annotations

import contextlib
import select
import socket
from collections.abc import Sequence
from typing import Any, Final

from ..errors import Library, MessageError, error_from_errno, is_system_error
from ..ring.files import checked_path, remove_shared
from ..ring.memory import WORD, open_memory
from ..ring.semaphore import adding
from ..ring.sockets import datagram_socket
from ..wire.parts import offset_of
from ..wire.setup import CONTROL_BLOCK
from .transport import EDGES, ENDED, Transport

_REQUEST_SENT: Final = offset_of(CONTROL_BLOCK, "request.sent") // WORD
_REQUEST_FLOW_CONTROL: Final = offset_of(CONTROL_BLOCK, "request.flow_control") // WORD

_DATAGRAM_OVERHEAD: Final = 1024
"""The kernel's overhead for a small datagram in a socket's buffer, generously rounded."""


class SocketTransport(Transport):
    """See `Transport`."""

    name = "socket"
    max_unanswered = 128

    def __init__(
        self, setup_socket: socket.socket, response: Any, epoll: select.epoll, *, trusted: bool
    ) -> None:
        """`response` is the decoded `CONNECTION_RESPONSE`; `trusted` says that root runs the server.

        Raises `CsError` for sockets that do not work.
        """
        self.setup_socket = setup_socket
        self._max_msg_size = int(response.max_msg_size)
        self._control_path = checked_path(response.request, "connection response.request")
        base = checked_path(response.response, "connection response.response")
        with contextlib.ExitStack() as undo:
            self._control = open_memory(self._control_path, CONTROL_BLOCK.sizeof(), trusted=trusted)
            undo.callback(self._control.close)
            self._socket = _connected(f"{base}-response", f"{base}-request", self._max_msg_size)
            undo.callback(self._socket.close)
            self.event_socket = _connected(f"{base}-event", f"{base}-event-tx", self._max_msg_size)
            undo.callback(self.event_socket.close)
            for sock in (self._socket, self.event_socket, setup_socket):
                epoll.register(sock, EDGES)
            undo.pop_all()
        self.files = [self._control]
        self._count_response = adding(self._control, offset_of(CONTROL_BLOCK, "response.sent") // WORD, -1)
        self._count_event = adding(self._control, offset_of(CONTROL_BLOCK, "event.sent") // WORD, -1)
        self._unanswered = 0
        # The server drops a response that does not fit its socket, whose buffer has the same size as ours.
        self.response_room = self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) // 2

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
        first = not self._unanswered
        if first:
            self._control.words[_REQUEST_SENT] = 1
        try:
            self._socket.send(message, socket.MSG_NOSIGNAL)
        except OSError as error:
            if first:
                self._control.words[_REQUEST_SENT] = 0
            if isinstance(error, BlockingIOError):
                return False
            if not is_system_error(error):
                raise
            raise Library(f"the daemon has ended this connection: {error.strerror}; {ENDED}") from error
        self._unanswered += 1
        return True

    def expect_no_answer(self) -> None:
        self._unanswered -= 1

    def receive(self) -> bytes | None:
        response = self._receive(self._socket)
        if response is not None:
            self._unanswered -= 1
            self._count_response()
        return response

    def receive_event(self) -> bytes | None:
        event = self._receive(self.event_socket)
        if event is not None:
            self._count_event()
        return event

    def _receive(self, sock: socket.socket) -> bytes | None:
        try:
            message = sock.recv(self._max_msg_size + 1)
        except (BlockingIOError, ConnectionError):
            # Nothing has arrived, or the daemon is gone; the setup socket shows which.
            return None
        if len(message) > self._max_msg_size:
            raise MessageError(f"more than {self._max_msg_size} bytes", field="datagram.size")
        return message

    def close_copy(self) -> None:
        self._control.close()
        self._socket.close()
        self.event_socket.close()

    def close(self, *, server_gone: bool) -> None:
        self.close_copy()
        # Whether or not the server is alive, libqb's client removes the control file, and the directory if it
        # is empty; they are not opened again.
        remove_shared(self._control_path)


def _connected(name: str, peer: str, max_msg_size: int) -> socket.socket:
    try:
        return datagram_socket(max_msg_size, name, peer)
    except OSError as error:
        raise error_from_errno(error.errno, f"cannot connect {peer}: {error.strerror}") from error


TRANSPORT: Final = SocketTransport
