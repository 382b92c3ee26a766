"""What a connection needs from its transport. No transport waits.

Strategy: as in the client, every method returns at once, and only the connection waits, for edges of one
epoll descriptor. An edge means "look again". A transport registers its sockets there, only for arrivals. To
find room for messages, the connection looks from time to time, as corosync does.
"""

from __future__ import annotations

import select
from typing import Final, Protocol

ARRIVALS: Final = select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET


class ServerTransport(Protocol):
    """How one client and the server exchange messages."""

    @property
    def connection_type(self) -> int:
        """The number of this transport in the setup response (wire.setup.TRANSPORT_*)."""

    @property
    def max_msg_size(self) -> int:
        """The size in bytes of the largest message in either direction."""

    def names(self) -> dict[str, str]:
        """Return where the client must connect: the fields request, response and event of the setup
        response."""

    def register(self, epoll: select.epoll) -> None:
        """Let `epoll` report arrivals."""

    def check(self) -> None:
        """Check the shared memory. Raises `MessageError` if the client has broken it."""

    def receive(self) -> bytes | None:
        """Return the next request; None if there is none. Raises `MessageError` for anything that cannot be a
        request."""

    def respond(self, message: bytes) -> bool:
        """Send a response. Return False if there is no room at the moment. Raises `Library` if the client is
        gone."""

    def notify(self, message: bytes) -> bool:
        """Send an event. Return False if there is no room at the moment. Raises `Library` if the client is
        gone."""

    def settle(self, answered: int) -> bool:
        """Take and send the doorbells that are due after `answered` requests. Returns whether to look for
        requests again at once. Raises `Library` if the client is gone."""

    def doorbells_due(self) -> int:
        """Return how many doorbells wait for room."""

    def set_flow_control(self, level: int) -> None:
        """Tell the client whether its requests are read."""

    def stop_receiving(self) -> None:
        """Make a libqb client's next request fail immediately. Responses and events can still be sent."""

    def close(self) -> None:
        """Free everything, including the client's directory, except the setup socket."""
