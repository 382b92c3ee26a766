"""Wait until a server has processed a step, so that the same steps always give the same result."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Callable, Iterator
from typing import Final

from ..._addresses import locate
from .raw_connection import RawConnection

_POLL_INTERVAL: Final = 0.001

_MAX_UNREAD_POLLS: Final = 20
"""If a running server leaves a request unread for this many polls, it may be waiting for us to read."""


class EventLoop:
    """The event loop of the server at an address. No wait raises an error if the server hangs or exits."""

    def __init__(self, address: str | None, timeout: float | None) -> None:
        self.timeout = timeout
        """Seconds to wait for each step. None if we don't wait, as after the first timeout."""
        self.has_timed_out = False
        self._address = address

    def synchronize(self, service: str) -> None:
        """Wait until the server has processed a connect or disconnect."""
        if self.timeout is not None:
            with self._tolerate_server_failure():
                self._wait_for_turn(service)

    def wait_until_read(
        self, connection: RawConnection, serves_others: Callable[[], bool], unblock: Callable[[], None]
    ) -> None:
        """Wait until the server has processed our requests.

        The server may not respond to an invalid request, and never responds to a disconnect. So we wait until
        it has read the request, and then until its event loop has run again.

        Args:
            connection: The connection that has sent the requests.
            serves_others: Called once if the server stops reading them.
            unblock: Called at each poll once `serves_others` has returned True.
        """
        if self.timeout is None:
            return
        deadline = time.monotonic() + self.timeout
        polls = 0
        may_unblock = False
        with self._tolerate_server_failure():
            self._wait_for_turn(connection.service)
            while connection.has_unread_requests():
                if time.monotonic() > deadline:
                    raise TimeoutError
                polls += 1
                if polls == _MAX_UNREAD_POLLS:
                    may_unblock = serves_others()
                if may_unblock:
                    unblock()
                time.sleep(_POLL_INTERVAL)
                self._wait_for_turn(connection.service)

    @contextlib.contextmanager
    def _tolerate_server_failure(self) -> Iterator[None]:
        try:
            yield
        except TimeoutError:
            # The server is probably hung. Don't wait again after each of the remaining steps.
            self.timeout = None
            self.has_timed_out = True
        except OSError:
            pass  # The server has exited.

    def _wait_for_turn(self, service: str) -> None:
        """Wait until the server's event loop has run.

        We connect, shut down our end without sending a handshake, and wait for the server to close the
        socket. libqb closes it internally, so the application never sees this connection.
        """
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
            sock.settimeout(self.timeout)
            sock.connect(locate(service, self._address)[0])
            sock.shutdown(socket.SHUT_WR)
            sock.recv(1)
