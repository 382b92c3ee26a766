"""Perform the steps that open and close connections: `Connect`, `Handshake` and `Close`."""

from __future__ import annotations

import socket
from typing import Final

from ..._addresses import locate
from ...errors import CsError, Timeout, TryAgain
from ...ipc.handshake import nothing_listens
from ...strategies.steps import HONEST_SIZE, Connect, Handshake
from .._programs.startup_retries import Retries
from .event_loop import EventLoop
from .raw_connection import HANDSHAKE_TIMEOUT, RawConnection
from .response_log import ResponseLog

USUAL_BUFFER_SIZES: Final = range(HONEST_SIZE, 2 * HONEST_SIZE + 1)
"""A correct server may always refuse other sizes. cfg and cpg need a little more than `HONEST_SIZE`."""


class Connections:
    """An attacker's open connections, by the numbers that its steps give them."""

    def __init__(
        self, address: str | None, start_timeout: float, event_loop: EventLoop, log: ResponseLog
    ) -> None:
        self.accepted = 0
        """The number of `Connect` steps that have succeeded."""
        self.is_server_hung = False
        """Whether a `Connect` has timed out after an earlier step had."""
        self._address = address
        self._retries = Retries(start_timeout)
        self._event_loop = event_loop
        self._log = log
        self._by_number: dict[int, RawConnection] = {}
        self._handshake_sockets: list[socket.socket] = []

    def get(self, number: int) -> RawConnection | None:
        """Return a connection, or None if it was refused or has been closed."""
        return self._by_number.get(number)

    def connect(self, step: Connect) -> None:
        """Open a connection, after closing the one that has its number."""
        self.disconnect(step.connection)
        try:
            connection = self._open(step)
        except Timeout:
            self.is_server_hung = self._event_loop.has_timed_out
            raise
        self._by_number[step.connection] = connection
        self.accepted += 1
        self._event_loop.synchronize(step.service)

    def send_handshake(self, step: Handshake) -> None:
        """Send the step's data on a new socket, in place of a connection request."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._handshake_sockets.append(sock)
        # Without SO_PASSCRED, the kernel may not attach our credentials; see unix(7).
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        sock.connect(locate(step.service, self._address)[0])
        sock.sendall(step.data)
        self._event_loop.synchronize(step.service)
        if not step.stay:
            sock.close()
            self._event_loop.synchronize(step.service)

    def disconnect(self, number: int) -> None:
        """Close a connection if it is open, without sending a disconnect request."""
        if connection := self._by_number.pop(number, None):
            self._log.update(connection)
            connection.close()
            self._event_loop.synchronize(connection.service)

    def close(self) -> None:
        """Close all connections, and the sockets of the handshakes."""
        for number in list(self._by_number):
            self.disconnect(number)
        for sock in self._handshake_sockets:
            sock.close()

    def _open(self, step: Connect) -> RawConnection:
        timeout = self._event_loop.timeout or HANDSHAKE_TIMEOUT
        while True:
            try:
                return RawConnection(step.service, self._address, step.max_msg_size, timeout)
            except CsError as error:
                if self.accepted or not _may_admit_later(step, error) or not self._retries.wait():
                    raise


def _may_admit_later(step: Connect, error: CsError) -> bool:
    if isinstance(error, Timeout) or nothing_listens(error):
        return False
    return isinstance(error, TryAgain) or step.max_msg_size in USUAL_BUFFER_SIZES
