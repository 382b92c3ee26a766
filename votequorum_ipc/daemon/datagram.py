"""The server side of the socket transport: one datagram per message, plus a small control file.

The server binds one socket for requests and responses, and another for events. The client can't bind its own
sockets until it has learned their names, so the server connects lazily, on the first send. The setup socket
is only used to detect a disconnect. The only field that the server writes in the control file is the flow
control level. The file also has message counts, but clients ignore them.

Any local user can send to an abstract address, so the server checks the sender's uid on every request.

Source: libqb's lib/ipc_socket.c.
"""

from __future__ import annotations

import contextlib
import select
import socket
from typing import Final

from .._addresses import abstract
from ..errors import Library, MessageError
from ..ring.files import remove_shared
from ..ring.memory import WORD, check_lengths, create_memory
from ..ring.platform import check_platform
from ..ring.sockets import Credentials, datagram_socket, receive
from ..wire.parts import offset_of
from ..wire.setup import CONTROL_BLOCK, TRANSPORT_SOCKET
from .directory import make_directory, transfer_ownership
from .limits import MAX_BATCH
from .transport import ARRIVALS

_FLOW_CONTROL: Final = offset_of(CONTROL_BLOCK, "request.flow_control") // WORD


class ServerDatagram:
    """A `ServerTransport` over datagram sockets. Raises `OSError` or `CsError` if it cannot be set up."""

    connection_type: Final = TRANSPORT_SOCKET

    def __init__(self, setup: socket.socket, service: str, client: Credentials, max_msg_size: int) -> None:
        check_platform()
        self.max_msg_size = max_msg_size
        self._setup = setup
        self._client = client
        self._connected: set[socket.socket] = set()
        self._has_received_request = False
        # Set when `receive` stops early because it has discarded `MAX_BATCH` datagrams from other users.
        self._may_have_more = False
        directory = make_directory(client, setup.fileno())
        self._control_path = f"{directory}/qb-control-{service}"
        self._base = f"{directory}/qb-{service}"
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(remove_shared, self._control_path)
            self._control = create_memory(self._control_path, CONTROL_BLOCK.sizeof())
            cleanup.callback(self._control.close)
            self._requests = cleanup.enter_context(datagram_socket(max_msg_size, f"{self._base}-request"))
            self._requests.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
            self._events = cleanup.enter_context(datagram_socket(max_msg_size, f"{self._base}-event-tx"))
            transfer_ownership(directory, client)
            self._cleanup = cleanup.pop_all()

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
                # Either there is no data or the client has disconnected. If it has disconnected, we'll find
                # out from the setup socket.
                return None
            if sender is None or sender.uid != self._client.uid:
                continue
            self._has_received_request = True
            if not 0 < len(message) <= self.max_msg_size:
                raise MessageError(f"must be 1 to {self.max_msg_size} bytes", field="datagram.size")
            return message
        self._may_have_more = True
        return None

    def respond(self, message: bytes) -> bool:
        return self._send(self._requests, "response", message)

    def notify(self, message: bytes) -> bool:
        self.check()
        return self._send(self._events, "event", message)

    def _send(self, sock: socket.socket, channel: str, message: bytes) -> bool:
        try:
            if not self._connect(sock, channel):
                return False
            sock.send(message, socket.MSG_NOSIGNAL)
        except BlockingIOError:
            return False
        except OSError as error:
            raise Library(f"client disconnected: {error.strerror}") from error
        return True

    def _connect(self, sock: socket.socket, channel: str) -> bool:
        """Connect `sock` to the client's socket, unless it is already connected.

        Return False if the client has not bound its socket yet.
        """
        if sock in self._connected:
            return True
        try:
            sock.connect(abstract(f"{self._base}-{channel}"))
        except ConnectionRefusedError:
            # A client binds its sockets before it sends its first request. So if we've already received a
            # request, this error means that the client has disconnected.
            if self._has_received_request:
                raise
            return False
        self._connected.add(sock)
        return True

    def settle(self, answered: int) -> bool:
        may_have_more = self._may_have_more
        self._may_have_more = False
        return may_have_more

    def doorbells_due(self) -> int:
        return 0

    def set_flow_control(self, level: int) -> None:
        self.check()
        self._control.words[_FLOW_CONTROL] = level

    def stop_receiving(self) -> None:
        self._requests.shutdown(socket.SHUT_RD)

    def close(self) -> None:
        self._cleanup.close()
