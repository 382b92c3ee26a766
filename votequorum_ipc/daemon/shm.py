"""The server side of the shared-memory transport: three rings, with notifications over the setup socket.

The client sends one notification byte per request. The server doesn't read that byte until it has written the
response, because reading it frees space in the client's socket buffer, which wakes the client up (see
`votequorum_ipc.ipc.shm`). In the other direction, the server sends one notification byte per event.

The server doesn't rely on the client to send the right number of bytes. It finds requests by looking at the
ring, checks the ring again after reading notification bytes, and never blocks on the socket. A client that
sends too many or too few bytes can therefore only harm its own connection.

The client can write to the rings and even truncate them. We open the rings in untrusted mode, which turns any
corruption into a `MessageError`.

Sources: libqb's lib/ipc_shm.c and lib/ipcs.c.
"""

from __future__ import annotations

import contextlib
import select
import socket
from typing import Final

from ..errors import Library
from ..ring.buffer import Ring
from ..ring.files import remove_shared
from ..ring.sockets import Credentials
from ..wire.setup import TRANSPORT_SHM
from .directory import make_directory, transfer_ownership
from .transport import ARRIVALS

_CHANNELS: Final = ("request", "response", "event")


class ServerShm:
    """A `ServerTransport` over shared memory. Raises `OSError` or `CsError` if it cannot create the rings."""

    connection_type: Final = TRANSPORT_SHM

    def __init__(self, setup: socket.socket, service: str, client: Credentials, max_msg_size: int) -> None:
        self.max_msg_size = max_msg_size
        self._setup = setup
        self._bytes_to_consume = 0
        self._bytes_to_send = 0
        directory = make_directory(client, setup.fileno())
        self._stems = {channel: f"{directory}/qb-{channel}-{service}" for channel in _CHANNELS}
        files = []
        for stem in self._stems.values():
            files += [f"{stem}-header", f"{stem}-data"]
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(remove_shared, *files)
            self._rings = []
            for stem in self._stems.values():
                ring = Ring.create(stem, max_msg_size)
                cleanup.callback(ring.close)
                self._rings.append(ring)
            transfer_ownership(directory, client)
            self._cleanup = cleanup.pop_all()
        self._request, self._response, self._event = self._rings

    def names(self) -> dict[str, str]:
        return self._stems

    def register(self, epoll: select.epoll) -> None:
        epoll.register(self._setup, ARRIVALS)

    def check(self) -> None:
        for ring in self._rings:
            ring.check_length()

    def receive(self) -> bytes | None:
        return self._request.read()

    def respond(self, message: bytes) -> bool:
        return self._response.write(message)

    def notify(self, message: bytes) -> bool:
        if not self._event.write(message):
            return False
        self._bytes_to_send += 1
        self._send_notifications()
        return True

    def settle(self, answered: int) -> bool:
        self._send_notifications()
        self._bytes_to_consume += answered
        if self._bytes_to_consume == 0:
            return False
        try:
            consumed = len(self._setup.recv(self._bytes_to_consume))
        except BlockingIOError:
            return False
        except OSError as error:
            raise Library(f"client disconnected: {error.strerror}") from error
        if consumed == 0:
            raise Library("client disconnected")
        self._bytes_to_consume -= consumed
        return True

    def _send_notifications(self) -> None:
        while self._bytes_to_send:
            try:
                # Send one byte at a time. If we sent several bytes in one call, the kernel wouldn't free any
                # of their buffer space until the client had read them all.
                self._setup.send(b"\0", socket.MSG_NOSIGNAL)
            except BlockingIOError:
                return
            except OSError as error:
                raise Library(f"client disconnected: {error.strerror}") from error
            self._bytes_to_send -= 1

    def doorbells_due(self) -> int:
        return self._bytes_to_send

    def set_flow_control(self, level: int) -> None:
        self._request.flow_control = level

    def stop_receiving(self) -> None:
        # Before each request, a libqb client checks that both ends have the ring open. Setting the reference
        # count to 1 makes that check fail.
        self._request.ref_count = 1

    def close(self) -> None:
        self._cleanup.close()
