"""The shared-memory transport: one ring each for requests, responses and events.

The client sends a notification byte on the setup socket for each request, and the server sends one for each
event. The server sends no byte for a response. However, once its handler has returned, it reads the
notification byte that the client sent with the request. That frees space in the client's socket buffer and
triggers an EPOLLOUT event. A handler can respond long before it returns, so we also poll.

If we wake up and find no response, either the server has not read the byte yet, or corosync has deferred the
response. To distinguish the two cases, we check how much unread data is left in the socket.

See libqb's lib/ipc_shm.c and lib/ipcs.c, and `protocol_specs/libqb-ipc.md`.
"""

from __future__ import annotations

import contextlib
import select
import socket
from collections.abc import Sequence
from typing import Any, Final

from ..errors import Library, MessageError
from ..ring.buffer import Ring, chunk_words
from ..ring.files import remove_shared
from .transport import DAEMON_GONE_HINT, EDGES, Transport

_MAPPED_BY_BOTH_ENDS: Final = 2
"""The reference count of a ring that is in use."""

_RESERVED_WORDS: Final = 2
"""The number of words that the writer always leaves free in a ring."""


class ShmTransport(Transport):
    """A transport that passes messages through three ring buffers in shared memory."""

    name = "shm"
    has_silent_responses = True
    # After taking a request from the ring, the server blocks until it receives that request's notification
    # byte, so sending the byte must never fail. Linux's default socket buffer holds 277 one-byte messages.
    max_unanswered = 128

    def __init__(
        self, setup_socket: socket.socket, response: Any, epoll: select.epoll, *, trusted: bool
    ) -> None:
        """Open the rings.

        Args:
            setup_socket: The socket that was used for the handshake.
            response: The decoded `CONNECTION_RESPONSE`.
            epoll: The connection's epoll object.
            trusted: Whether the server runs as root.

        Raises:
            CsError: A ring is missing or invalid.
        """
        self.setup_socket = self.request_socket = self.event_socket = setup_socket
        stems = (response.request, response.response, response.event)
        directories = {stem.rpartition("/")[0] for stem in stems}
        if len(directories) != 1:
            # libqb keeps all of a connection's rings in the same directory, so if the directories differ, at
            # least one of these rings must belong to another connection.
            message = f"expected all rings to be in the same directory, got {stems}"
            raise MessageError(message, field="connection response")
        with contextlib.ExitStack() as cleanup:
            self._rings = []
            for stem in stems:
                ring = Ring.open(stem, response.max_msg_size, trusted=trusted)
                cleanup.callback(ring.close)
                self._rings.append(ring)
            epoll.register(setup_socket, EDGES)
            cleanup.pop_all()
        self._request, self._response, self._event = self._rings
        self.files = [*self._request.files, *self._response.files, *self._event.files]
        self.response_capacity = self._response.words - _RESERVED_WORDS
        self.max_request_size = int(response.max_msg_size)
        self._bytes_to_send = 0
        self._bytes_to_receive = 0
        self.cost = chunk_words
        self.receive = self._response.read

    def flow_control(self) -> int:
        if self._request.ref_count != _MAPPED_BY_BOTH_ENDS:
            raise Library(f"the daemon closed the connection: {DAEMON_GONE_HINT}")
        return self._request.flow_control

    def send(self, messages: Sequence[bytes]) -> int:
        # Don't add requests while earlier ones are still in the ring. At any moment, the server could wake up
        # to handle the earlier requests, read the new ones too, and block until it receives their
        # notification bytes. If this process were stopped before sending those bytes, corosync would freeze.
        # We get an epoll event once the server has read the earlier requests, and then we try again.
        if self._request.queued():
            return 0
        count = self._request.put(messages)
        if count:
            self._request.publish(count)
            self._bytes_to_send += count
            self._notify_server()
        return count

    def receive_event(self) -> bytes | None:
        event = self._event.read()
        if event is not None:
            # The server writes the event first and sends the notification byte afterwards, so the byte may
            # not have arrived yet.
            self._bytes_to_receive += 1
        return event

    def is_idle(self) -> bool:
        if self._bytes_to_send or self._bytes_to_receive:
            return False
        return not (self._response.queued() or self._event.queued())

    def exchange_notifications(self) -> None:
        if self._bytes_to_send:
            self._notify_server()
        if self._bytes_to_receive:
            try:
                self._bytes_to_receive -= len(self.setup_socket.recv(self._bytes_to_receive))
            except BlockingIOError:
                pass
            except ConnectionError:
                pass  # epoll reports the disconnect

    def _notify_server(self) -> None:
        try:
            self._bytes_to_send -= self.setup_socket.send(bytes(self._bytes_to_send), socket.MSG_NOSIGNAL)
        except BlockingIOError:
            pass
        except (BrokenPipeError, ConnectionResetError):
            # epoll reports the disconnect. Messages that are already in the rings can still be read.
            self._bytes_to_send = 0

    def has_untaken_requests(self) -> bool:
        # Unlike the notification bytes, the ring ignores a handler that is running, and outlasts the server.
        try:
            self.check_lengths()
        except MessageError:
            return False
        return self._request.queued() > 0

    def withdraw_last_request(self) -> bool:
        try:
            return self._request.unpublish()
        except MessageError:
            return True  # the ring was truncated, so the server can't read it either

    def needs_polling(self) -> bool:
        return self.server_has_read_requests()

    def close_copy(self) -> None:
        for ring in self._rings:
            ring.close(count_out=False)

    def close(self, *, server_gone: bool) -> None:
        for ring in self._rings:
            ring.close()
        if server_gone:
            remove_shared(*self._request.paths, *self._response.paths, *self._event.paths)
