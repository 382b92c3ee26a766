"""Base classes and route builders for the services of a simulated node."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import Any, ClassVar, Final

from ... import cluster
from ...errors import CsErrorCode
from ...types import NodeInfo, RingId, TrackFlags
from ...wire import SERVICES, Kind, Layout, votequorum
from ..connection import ServerConnection
from ..node.local import LocalNode
from ..service import Handler, Service, status

_KNOWN_TRACK_FLAGS: Final = int(TrackFlags.CURRENT | TrackFlags.CHANGES | TrackFlags.CHANGES_ONLY)

Reply = Mapping[str, Any] | CsErrorCode | bytes
"""The reply to a request: a mapping of response fields, an error code, or an already encoded response."""


class NodeService(Service):
    """A service of a simulated node."""

    number: ClassVar[int]
    """The service's value in `enum corosync_service_types` (corodefs.h)."""

    waits_for_sync: ClassVar[bool] = True
    """Whether requests are left unread during a membership change (exec/ipc_glue.c)."""

    serves_new_clients_during_sync: ClassVar[bool] = True
    """If True, a client that connects during a membership change is served immediately.

    This matches corosync, which only throttles the connections that exist when the change starts. The flag
    only applies if `detection_delay` is enabled.
    """

    def __init__(self, local: LocalNode) -> None:
        self.local = local
        self.engine = local.engine
        self.nodeid = local.nodeid
        # The clients that connected during a membership change. For each client, we store the id of the ring
        # that was forming at the time.
        self._exempt_clients: dict[ServerConnection, RingId] = {}

    def connected(self, client: ServerConnection) -> None:
        if self.paused and not self._is_paused_for_new_clients():
            self._exempt_clients[client] = self.node.ring_id
        self.local.statistics.add_client(self.number, client)

    def disconnected(self, client: ServerConnection) -> None:
        self._exempt_clients.pop(client, None)
        # Let trackers read the client's statistics, because a DELETE event carries their last values.
        self.local.statistics.on_client()
        self.local.statistics.remove_client(client)

    def is_paused_for(self, client: ServerConnection) -> bool:
        if client in self._exempt_clients and self._exempt_clients[client] == self.node.ring_id:
            return False
        return self.paused

    def _is_paused_for_new_clients(self) -> bool:
        if self.serves_new_clients_during_sync and self.engine.model.detection_delay:
            return False
        return self.paused

    @property
    def node(self) -> cluster.NodeModel:
        """The model of this node. Raises `Library` if the node is down."""
        return self.engine.model.node(self.nodeid)

    def changed(self) -> None:
        """Called after each change in the cluster, as long as the node is up."""


class ModelService(NodeService):
    """A service that the model implements. This class only encodes and decodes its messages."""

    events: ClassVar[Mapping[type, Callable[[Any], bytes]]]
    """The encoder for each event type."""

    def __init__(self, local: LocalNode) -> None:
        super().__init__(local)
        self._conns: dict[ServerConnection, cluster.Conn] = {}
        self._response_layouts: dict[type, Layout] = {}

    def connected(self, client: ServerConnection) -> None:
        super().connected(client)
        kind = cluster.ServiceKind(self.name)
        self._conns[client] = self.engine.attach(self.nodeid, kind, partial(self._deliver, client))

    def disconnected(self, client: ServerConnection) -> None:
        super().disconnected(client)
        conn = self._conns.pop(client, None)
        if conn is not None:
            self.engine.detach(conn)

    def submit(self, client: ServerConnection, layout: Layout, request: cluster.Request) -> None:
        """Pass a request, which was decoded with `layout`, to the model."""
        if layout.is_answered:
            self._response_layouts[type(request)] = response_to(self.name, layout)
        self.engine.submit(self._conns[client], request)

    def _deliver(self, client: ServerConnection, output: cluster.Output) -> None:
        if isinstance(output, cluster.ConnectionClosed):
            client.close()
        elif isinstance(output, cluster.Response):
            client.respond(self._encode_response(output))
        else:
            encode = self.events[type(output)]
            client.notify(encode(output))

    def _encode_response(self, response: cluster.Response) -> bytes:
        layout = self._response_layouts[type(response.request)]
        if response.value is None:
            return status(layout, response.error)
        # On the wire, the error code is followed by the value. A `NodeInfo` is flattened into its fields.
        values: list[object] = [response.error]
        if isinstance(response.value, NodeInfo):
            values.extend(response.value)
        else:
            values.append(response.value)
        return layout.encode(**dict(zip(layout.fields, values, strict=True)))


def reply(layout: Layout, respond: Callable[[Any, ServerConnection, Any], Reply]) -> tuple[Layout, Handler]:
    """Build a route that calls `respond` and sends the resulting `Reply` to the client."""

    def handler(service: NodeService, client: ServerConnection, request: Any) -> None:
        result = respond(service, client, request)
        if isinstance(result, bytes):
            client.respond(result)
        elif isinstance(result, CsErrorCode):
            client.respond(status(response_to(service.name, layout), result))
        else:
            client.respond(response_to(service.name, layout).encode(**result))

    return layout, handler


def forward(layout: Layout, convert: Callable[[Any], cluster.Request]) -> tuple[Layout, Handler]:
    """Build a route for a `ModelService`.

    `convert` turns the decoded message into a request for the model.
    """

    def handler(service: ModelService, client: ServerConnection, message: Any) -> None:
        service.submit(client, layout, convert(message))

    return layout, handler


@cache
def response_to(service: str, request: Layout) -> Layout:
    """Return the layout of the response to a request.

    We look for a response with the same name as the request, and fall back to votequorum's generic status
    response.
    """
    for layout in SERVICES[service]:
        if layout.kind is Kind.RESPONSE and layout.name == request.name:
            return layout
    return votequorum.STATUS_RESPONSE


def encoder(layout: Layout, fields: Sequence[str]) -> Callable[[Any], bytes]:
    """Return an encoder for an event type. `fields` lists the wire name of each attribute, in order."""

    def encode(event: Any) -> bytes:
        values = [getattr(event, name) for name in event.__match_args__]
        return layout.encode(**dict(zip(fields, values, strict=True)))

    return encode


def track_flags(number: int) -> TrackFlags:
    """Convert a request's track flags, dropping any unknown bits.

    The enum class caches every value it sees. If we kept the unknown bits, a client could make that cache
    grow without limit.
    """
    return TrackFlags(number & _KNOWN_TRACK_FLAGS)
