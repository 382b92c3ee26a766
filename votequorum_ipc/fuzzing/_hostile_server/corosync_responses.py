"""The normal behavior of a hostile server for corosync's services: that of node 1 in a simulated cluster.

We use the simulator's services without its listeners, so that the script can intercept every message.
The cluster's clock doesn't follow real time, so a vote on a shutdown never times out.
"""

from __future__ import annotations

import collections
import contextlib
import functools
from collections.abc import Callable
from typing import Final, cast

from ...cluster import DeviceConfig, configuration
from ...daemon.connection import ServerConnection
from ...daemon.engine import Engine
from ...daemon.network import SimulatedNetwork
from ...daemon.node.keys import Key
from ...daemon.node.local import LocalNode
from ...daemon.node.reload import reload_nodes
from ...daemon.services.base import NodeService
from ...daemon.simulation import NODE_SERVICES
from ...errors import CsError, Library
from ...ring.sockets import Credentials
from ...strategies import Happening
from ...strategies.actions import Changes
from ...types import TransportName, ValueType
from ...wire import Kind, Layout, ServiceMessages, cmap, cpg, service_messages
from ...wire.header import CS_OK
from .generic_responses import Disconnect, Responder, zeros
from .outgoing import Outgoing

_NODEID: Final = 1

_COMMANDS_WITH_RESULTS: Final = frozenset(
    {
        cmap.ITER_NEXT_RESPONSE,
        cmap.TRACK_ADD_RESPONSE,
        cmap.TRACK_DELETE_RESPONSE,
        cpg.ITERATION_NEXT_RESPONSE,
    }
)
"""The responses with a body whose requests have an effect that the client can notice."""


class SimulatedNode:
    """Node 1 of a simulated cluster. The cluster only starts when it is first used."""

    def __init__(self, nodes: int, transport: TransportName) -> None:
        self._nodes = nodes
        self._transport = transport
        self._services: dict[str, NodeService] = {}

    @functools.cached_property
    def local(self) -> LocalNode:
        """The node's state."""
        # Configure a quorum device, so that a client can register one.
        config = configuration(self._nodes, {"device": DeviceConfig(votes=1)})
        engine = Engine(config, self._changed)
        engine.model.up(*config.nodeids)
        engine.model.settle()
        local = LocalNode(engine, _NODEID, self._transport, SimulatedNetwork(), self._reload)
        local.changed()
        self._services = {service.name: service(local) for service in NODE_SERVICES}
        return local

    @staticmethod
    def provides(service: ServiceMessages) -> bool:
        """Return whether this is one of corosync's services."""
        return any(service_messages(each.name) is service for each in NODE_SERVICES)

    def service(self, name: str) -> NodeService:
        """Return a service. Raises `Library` if a client has shut the node down."""
        if _NODEID not in self.local.engine.model.nodes:
            raise Library("the node is down")
        return self._services[name]

    def apply(self, happening: Happening) -> None:
        """Change the cluster. Does nothing if the change is impossible, as in a cluster that is too small."""
        engine = self.local.engine
        with contextlib.suppress(ValueError, CsError):
            engine.apply(happening.happen, engine.model)
        self.settle()

    def settle(self) -> None:
        """Deliver pending multicasts."""
        engine = self.local.engine
        if not engine.model.is_settled:
            engine.apply(engine.model.settle)

    def _reload(self) -> None:
        reload_nodes(self.local.engine, [self.local], lambda: self.local.config)

    def _changed(self) -> None:
        if _NODEID in self.local.engine.model.nodes:
            self.local.changed()
            for service in self._services.values():
                service.changed()


class SimulatedResponder(Responder):
    """A connection to one of a `SimulatedNode`'s services."""

    def __init__(
        self, service: ServiceMessages, node: SimulatedNode, credentials: Credentials, max_msg_size: int
    ) -> None:
        super().__init__(service, plausible=True)
        self._node = node
        self._handler = node.service(service.name)
        self._inbox = _Inbox(credentials, max_msg_size, self._on_response, self._on_event)
        self._client = cast(ServerConnection, self._inbox)
        self._measured_keys: set[str] = set()
        self._responses: list[bytes] | None = None
        """The responses to the request that is being processed, or None between requests."""
        self._handler.connected(self._client)

    def close(self) -> None:
        self.on_deferred_response = None
        with contextlib.suppress(CsError):
            self._handler.disconnected(self._client)
            self._node.settle()

    def respond(
        self, data: bytes, request: Layout | None, expected: Layout | None, changes: Changes
    ) -> list[Outgoing]:
        if self._inbox.closed:
            raise Disconnect
        self._remember(data, request)
        if request is cmap.GET and "value_len" in self._request_fields:
            changes = self._store_value(changes)
        if expected is not None and _is_failed_command(expected, changes):
            # A command that fails must have no effect, or the client's retry would fail or skip an item.
            return [Outgoing(self._service, expected, zeros(expected, changes["error"]))]

        responses = [Outgoing(self._service, expected, raw) for raw in self._process(data)]
        if expected is cmap.ITER_NEXT_RESPONSE and "key_name" in changes:
            self._copy_key(responses[0].fields().get("key_name", ""), changes["key_name"])
        return [response.changed(changes) for response in responses]

    def _process(self, data: bytes) -> list[bytes]:
        self._responses = []
        try:
            self._handler.process(self._client, data)
            self._node.settle()
            return self._responses
        finally:
            self._responses = None

    def _on_response(self, data: bytes) -> None:
        if self._responses is not None:
            self._responses.append(data)
        elif self.on_deferred_response is not None:
            self.on_deferred_response(data)

    def _on_event(self, data: bytes) -> None:
        candidates = self._service.candidates(data, from_server=True)
        layout = next(layout for layout in candidates if layout.kind is Kind.EVENT)
        event = Outgoing(self._service, layout, data)
        self._latest_events[layout] = event
        self.events.append(event)

    def _store_value(self, changes: Changes) -> Changes:
        """Store the new value of the requested key, and return the remaining changes."""
        icmap = self._node.local.icmap
        name = self._request_fields["key_name"]
        key = icmap.get(name)
        if "type" in changes and "value" in changes:
            key = Key(ValueType(changes["type"]), changes["value"])
            changes = {field: value for field, value in changes.items() if field not in ("type", "value")}
        if key is None:
            return changes

        # `cmap_get_string` asks for the length and then for the value. It doesn't tell its caller the length,
        # so the caller has no way to check for a terminator.
        is_length_query = self._request_fields["value_len"] == 0
        if is_length_query and key.type is ValueType.STRING:
            self._measured_keys.add(name)
        if name in self._measured_keys and b"\0" not in key.raw:
            key = Key(key.type, key.raw[:-1] + b"\0")
        if key != icmap.get(name):
            icmap.put(name, key)
        return changes

    def _copy_key(self, original: str, name: str) -> None:
        """Create a key that an iteration has reported, so that the client can read it."""
        icmap = self._node.local.icmap
        if icmap.get(name) is None:
            icmap.put(name, icmap.get(original) or Key.of(ValueType.STRING, "a"))


def _is_failed_command(response: Layout, changes: Changes) -> bool:
    if response.fields == ["error"]:
        return "error" in changes
    return response in _COMMANDS_WITH_RESULTS and changes.get("error", CS_OK) != CS_OK


class _Inbox:
    """Stands in for a `ServerConnection`, and passes on what a service sends."""

    def __init__(
        self,
        credentials: Credentials,
        max_msg_size: int,
        respond: Callable[[bytes], None],
        notify: Callable[[bytes], None],
    ) -> None:
        self.credentials = credentials
        self.max_msg_size = max_msg_size
        self.respond = respond
        self.notify = notify
        self.closed = False
        self.counts: collections.Counter[str] = collections.Counter()

    def close(self) -> None:
        self.closed = True
