"""The server's half of the shared-memory transport: three rings, with the setup socket as a doorbell.

Strategy: the client sends one byte for each request. The server reads it only after the response is in the
ring. This frees space in the client's socket buffer, which wakes the client (see `votequorum_ipc.ipc.shm`).
After reading bytes, the server looks at the ring once more. So a client whose bytes and requests do not match
only harms itself. For each event, the server sends a byte.

Trust: the client can write to the rings and even truncate them. They are opened as untrusted, so that
whatever a client does to them is a `MessageError` here.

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
from .directory import hand_over, make_directory
from .transport import ARRIVALS


class ServerShm:
    """See `ServerTransport`."""

    connection_type: Final = TRANSPORT_SHM

    def __init__(self, setup: socket.socket, service: str, client: Credentials, max_msg_size: int) -> None:
        """Make the rings. Raises OSError or `CsError` if the system refuses."""
        self.max_msg_size = max_msg_size
        self._setup = setup
        self._bytes_to_take = 0
        self._bytes_to_send = 0
        directory = make_directory(client, setup.fileno())
        self._stems = {way: f"{directory}/qb-{way}-{service}" for way in ("request", "response", "event")}
        files = [f"{stem}-{part}" for stem in self._stems.values() for part in ("header", "data")]
        with contextlib.ExitStack() as undo:
            undo.callback(remove_shared, *files)
            self._rings = []
            for stem in self._stems.values():
                self._rings.append(Ring.create(stem, max_msg_size))
                undo.callback(self._rings[-1].close)
            hand_over(directory, client)
            self._undo = undo.pop_all()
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
        self._ring_doorbell()
        return True

    def settle(self, answered: int) -> bool:
        self._ring_doorbell()
        self._bytes_to_take += answered
        taken = self._take_bytes(self._bytes_to_take) if self._bytes_to_take else 0
        self._bytes_to_take -= taken
        return taken > 0

    def _take_bytes(self, most: int) -> int:
        try:
            taken = len(self._setup.recv(most))
        except BlockingIOError:
            return 0
        except OSError as error:
            raise Library(f"the client is gone: {error.strerror}") from error
        if not taken:
            raise Library("the client is gone")
        return taken

    def _ring_doorbell(self) -> None:
        while self._bytes_to_send:
            try:
                # One byte at a time, because the kernel frees only whole packets, and reports only these.
                self._setup.send(b"\0", socket.MSG_NOSIGNAL)
            except BlockingIOError:
                return
            except OSError as error:
                raise Library(f"the client is gone: {error.strerror}") from error
            self._bytes_to_send -= 1

    def doorbells_due(self) -> int:
        return self._bytes_to_send

    def set_flow_control(self, level: int) -> None:
        self._request.flow_control = level

    def stop_receiving(self) -> None:
        # libqb checks before each request that both ends have the ring open.
        self._request.ref_count = 1

    def close(self) -> None:
        self._undo.close()
