"""The interface between a server connection and its transport.

As on the client side, transport methods never block. The connection does all the waiting, on a single
edge-triggered epoll object. An epoll event only means that there might be work to do. A transport registers
its sockets for readability, but not for writability. When a send fails because the transport is full, the
connection retries it on a timer, as corosync does.
"""

from __future__ import annotations

import select
from typing import Final, Protocol

ARRIVALS: Final = select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET
"""The epoll event mask for a transport's sockets."""


class ServerTransport(Protocol):
    """The channel over which the server exchanges messages with one client.

    `respond`, `notify` and `settle` raise `Library` if the client has disconnected.
    """

    @property
    def connection_type(self) -> int:
        """The value that identifies this transport in the setup response (`wire.setup.TRANSPORT_*`)."""

    @property
    def max_msg_size(self) -> int:
        """The maximum message size in either direction, in bytes."""

    def names(self) -> dict[str, str]:
        """Return the `request`, `response` and `event` fields of the setup response."""

    def register(self, epoll: select.epoll) -> None:
        """Register the transport's sockets with `epoll`."""

    def check(self) -> None:
        """Raise `MessageError` if the client has corrupted the shared memory."""

    def receive(self) -> bytes | None:
        """Return the next request, or None if there is none. Raises `MessageError` for invalid framing."""

    def respond(self, message: bytes) -> bool:
        """Send a response. Return False if the transport is full."""

    def notify(self, message: bytes) -> bool:
        """Send an event. Return False if the transport is full."""

    def settle(self, answered: int) -> bool:
        """Consume the notification bytes for the requests that we just handled.

        This also tries to flush any notification bytes that we haven't been able to send yet.

        Args:
            answered: The number of requests that were just handled.

        Returns:
            True if the caller should check for requests again without waiting.
        """

    def doorbells_due(self) -> int:
        """Return the number of notification bytes that are still waiting to be sent."""

    def set_flow_control(self, level: int) -> None:
        """Publish the flow control level, which tells the client whether we are reading its requests."""

    def stop_receiving(self) -> None:
        """Make a libqb client's next request fail immediately. Responses and events can still be sent."""

    def close(self) -> None:
        """Release all resources, including the client's directory. The setup socket stays open."""
