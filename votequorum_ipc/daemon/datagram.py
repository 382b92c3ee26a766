"""The server's half of the socket transport: a datagram for each message, and a small control file.

Strategy: the server binds one socket for requests and responses, and one for events. The client binds the
other ends when it knows the names, so the server connects to them when it has something to send. The setup
socket only shows when the client is gone. In the control file, the server uses only the flow control levels.
Clients ignore the counts beside them.

Trust: any user of the machine may send to an abstract address. So for each request, the server asks the
kernel whether the client's user has sent it.

Source: libqb's lib/ipc_socket.c.
"""

from __future__ import annotations

import contextlib
import select
import socket
from typing import Final

from ..addresses import abstract
from ..errors import Library, MessageError
from ..ring.files import remove_shared
from ..ring.memory import WORD, check_lengths, create_memory
from ..ring.platform import check_platform
from ..ring.sockets import Credentials, datagram_socket, receive
from ..wire.parts import offset_of
from ..wire.setup import CONTROL_BLOCK, TRANSPORT_SOCKET
from .directory import hand_over, make_directory
from .limits import MAX_BATCH
from .transport import ARRIVALS

_FLOW_CONTROL: Final = offset_of(CONTROL_BLOCK, "request.flow_control") // WORD


class ServerDatagram:
    """See `ServerTransport`."""

    connection_type: Final = TRANSPORT_SOCKET

    def __init__(self, setup: socket.socket, service: str, client: Credentials, max_msg_size: int) -> None:
        """Make the control file and the sockets. Raises OSError or `CsError` if the system refuses."""
        check_platform()
        self.max_msg_size = max_msg_size
        self._setup = setup
        self._client = client
        self._connected: set[socket.socket] = set()
        self._has_asked = False
        self._may_have_more = False
        """Whether messages from other users have used up the client's turn."""
        directory = make_directory(client, setup.fileno())
        self._control_path = f"{directory}/qb-control-{service}"
        self._base = f"{directory}/qb-{service}"
        with contextlib.ExitStack() as undo:
            undo.callback(remove_shared, self._control_path)
            self._control = create_memory(self._control_path, CONTROL_BLOCK.sizeof())
            undo.callback(self._control.close)
            self._requests = undo.enter_context(datagram_socket(max_msg_size, f"{self._base}-request"))
            self._requests.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
            self._events = undo.enter_context(datagram_socket(max_msg_size, f"{self._base}-event-tx"))
            hand_over(directory, client)
            self._undo = undo.pop_all()

    def names(self) -> dict[str, str]:
        return {"request": self._control_path, "response": self._base, "event": ""}

    def register(self, epoll: select.epoll) -> None:
        epoll.register(self._setup, ARRIVALS)
        epoll.register(self._requests, ARRIVALS)

    def check(self) -> None:
        check_lengths([self._control])

    def receive(self) -> bytes | None:
        for _ in range(MAX_BATCH):
            try:
                message, sender = receive(self._requests, self.max_msg_size + 1)
            except OSError:
                # Nothing has arrived, or the client is gone. The setup socket shows which.
                return None
            if sender is not None and sender.uid == self._client.uid:
                self._has_asked = True
                if not 0 < len(message) <= self.max_msg_size:
                    raise MessageError(f"not within 1 to {self.max_msg_size} bytes", field="datagram.size")
                return message
        self._may_have_more = True
        return None

    def respond(self, message: bytes) -> bool:
        return self._send(self._requests, "response", message)

    def notify(self, message: bytes) -> bool:
        self.check()
        return self._send(self._events, "event", message)

    def _send(self, sock: socket.socket, way: str, message: bytes) -> bool:
        try:
            if not self._connect(sock, way):
                return False
            sock.send(message, socket.MSG_NOSIGNAL)
        except OSError as error:
            if isinstance(error, BlockingIOError):
                return False
            raise Library(f"the client is gone: {error.strerror}") from error
        return True

    def _connect(self, sock: socket.socket, way: str) -> bool:
        """Connect to the client's end. Return False if it does not exist yet, as before the first request."""
        if sock not in self._connected:
            try:
                sock.connect(abstract(f"{self._base}-{way}"))
            except ConnectionRefusedError:
                if self._has_asked:
                    raise
                return False
            self._connected.add(sock)
        return True

    def settle(self, answered: int) -> bool:
        again, self._may_have_more = self._may_have_more, False
        return again

    def doorbells_due(self) -> int:
        return 0

    def set_flow_control(self, level: int) -> None:
        self.check()
        self._control.words[_FLOW_CONTROL] = level

    def stop_receiving(self) -> None:
        self._requests.shutdown(socket.SHUT_RD)

    def close(self) -> None:
        self._undo.close()
