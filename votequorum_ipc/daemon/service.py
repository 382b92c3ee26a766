"""Base class and routing tables for libqb services.

A service's table maps each message id to the layout that decodes the request and the function that handles
it. Unknown and malformed requests get the same error response that corosync would send. Handlers therefore
only see well-formed requests.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, ClassVar, NamedTuple

import construct as c

from ..errors import CsErrorCode, MessageError
from ..wire import Layout, message_id
from ..wire.header import RESPONSE_HEADER
from ..wire.setup import REFUSAL
from .connection import ServerConnection

REFUSED = REFUSAL.encode(error=CsErrorCode.INVALID_PARAM)
"""The response to an unknown or malformed request (corosync's `cs_ipcs_msg_process`)."""

OVERLOADED = REFUSAL.encode(error=CsErrorCode.TRY_AGAIN)
"""The response that an overloaded daemon sends (corosync's `cs_ipcs_msg_process`)."""

Handler = Callable[[Any, ServerConnection, Any], None]
"""A request handler, which is called with the service, the client and the decoded request.

The handler must respond exactly once, either immediately or later.
"""


@cache
def status(layout: Layout, error: int) -> bytes:
    """Build a response that carries only an error code, with all fields after the header zeroed."""
    size = layout.least_size
    header = c.Struct(*RESPONSE_HEADER).build({"id": layout.id, "size": size, "error": error})
    return bytes(header).ljust(size, b"\0")


class Route(NamedTuple):
    """A request's layout and its handler."""

    layout: Layout
    handler: Handler


def routes(*pairs: tuple[Layout, Handler]) -> dict[int, Route]:
    """Build the routing table of a `Service` from (layout, handler) pairs.

    Raises:
        ValueError: A layout has no fixed id.
    """
    table = {}
    for layout, handler in pairs:
        if layout.id is None:
            raise ValueError(f"cannot route {layout.name!r}, because it has no fixed id; override process()")
        table[layout.id] = Route(layout, handler)
    return table


class Service:
    """Base class for services. Subclasses must define `name`, and most also define `routes`.

    If a handler, `process` or `connected` raises a `CsError`, the client is disconnected. The error is logged
    with its traceback, at ERROR the first time that it comes from that place, and then at DEBUG. A
    `MessageError` from your own `process` counts as a malformed request, and is only logged at DEBUG.
    """

    name: ClassVar[str]
    """The service's name, which appears in the names of its socket and ring files."""

    routes: ClassVar[Mapping[int, Route]] = {}
    """The route for each message id."""

    max_outbox_bytes: ClassVar[int | None] = None
    """The maximum size of the events queued for one client, in bytes. The default is 1 MiB."""

    paused = False
    """If True, we don't read any requests. corosync does the same while it is synchronizing.

    Call `Listener.wake` after changing this attribute.
    """

    busy = False
    """If True, every request that expects a response fails with CS_ERR_TRY_AGAIN.

    No other value has this effect, so a subclass may use the name for a counter or a collection.
    """

    def is_paused_for(self, client: ServerConnection) -> bool:
        """Return whether to leave this client's requests unread for now. The default is `self.paused`."""
        return self.paused

    def _is_paused_for_new_clients(self) -> bool:
        """Return whether a client that is being accepted is certain to start out paused.

        `is_paused_for` can't be called that early, because it may depend on state that `connected` sets up.
        """
        return False

    def connected(self, client: ServerConnection) -> None:
        """Called after a client has completed the handshake. From then on it can receive events."""

    def disconnected(self, client: ServerConnection) -> None:
        """Called after a client's connection has been closed, if `connected` was called for that client."""

    def process(self, client: ServerConnection, message: bytes) -> None:
        """Decode a request and call its handler. `message` is untrusted and may be malformed."""
        try:
            route = self.routes.get(message_id(message))
        except MessageError:
            route = None
        if route is None:
            client.respond(REFUSED)
            return
        try:
            request = route.layout.decode(message)
        except MessageError:
            if route.layout.is_answered:
                client.respond(REFUSED)
            return
        if self.busy is True and route.layout.is_answered:
            client.respond(OVERLOADED)
            return
        route.handler(self, client, request)
