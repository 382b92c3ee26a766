"""The normal behavior of a hostile server, derived from a service's declaration."""

from __future__ import annotations

import collections
import contextlib
from collections.abc import Callable
from typing import Any, Final

import construct as c

from ...errors import MessageError
from ...strategies.actions import Changes
from ...strategies.c_libraries import OPAQUE_FIELDS
from ...strategies.services import is_built_in
from ...strategies.values import is_registered, named_fields
from ...types import QuorumType
from ...wire import Kind, Layout, ServiceMessages, identify, message_id, quorum
from ...wire.fields import accepts
from ...wire.header import CS_OK, RESPONSE_HEADER
from ...wire.setup import REFUSAL
from .healthy_values import NoValidMessage, healthy_fields
from .outgoing import Outgoing, encode

BARE_RESPONSE: Final = REFUSAL.encode(error=CS_OK)
"""A successful response that consists of only a header, with id 0."""

_HEADER: Final = c.Struct(*RESPONSE_HEADER)


def zeros(layout: Layout, error: int, id_: int = 0) -> bytes:
    """Return a response or event whose body is all zeros. `id_` is used if the layout has no fixed id."""
    if layout.id is not None:
        id_ = layout.id
    header = _HEADER.build({"id": id_, "size": layout.least_size, "error": error})
    return bytes(header).ljust(layout.least_size, b"\0")


class Disconnect(Exception):
    """The script or the service requires that the connection be closed."""


class Responder:
    """Produces the normal responses and events for one connection.

    Args:
        service: The service that the client has connected to.
        plausible: Whether responses have plausible values, instead of zeros.
    """

    def __init__(self, service: ServiceMessages, *, plausible: bool) -> None:
        self.events: collections.deque[Outgoing] = collections.deque()
        """The events that have yet to be sent."""
        self.on_deferred_response: Callable[[bytes], None] | None = None
        """Receives a response that was not ready when `respond` returned."""
        self._service = service
        self._plausible = plausible
        self._request_fields: dict[str, Any] = {}
        self._serial_number = 0
        """The header's id in the latest request whose id is not its type."""
        self._latest_events: dict[Layout, Outgoing] = {}

    def close(self) -> None:
        """Called when the connection has been closed."""

    def identify(self, data: bytes) -> tuple[Layout | None, Layout | None]:
        """Return the layouts of a request and of the response that it expects, or None if there is none."""
        candidates = self._service.candidates(data)
        if not candidates:
            return None, None
        request = candidates[0]
        if len(candidates) > 1:
            with contextlib.suppress(MessageError):
                request = identify(self._service, data)
        if not request.is_answered:
            return request, None
        return request, _response_layout(self._service, request)

    def respond(
        self, data: bytes, request: Layout | None, expected: Layout | None, changes: Changes
    ) -> list[Outgoing]:
        """Return the responses to a request, with the changes applied.

        Raises:
            NoValidMessage: If the response should have plausible values, but we can't find valid ones.
            Disconnect: If the service has closed the connection.
        """
        self._remember(data, request)
        if request is not None and not request.is_answered:
            return []
        if expected is None:
            return [Outgoing(self._service, None, BARE_RESPONSE)]
        hints = self._service.fuzz_hints
        if self._plausible and expected not in hints.default_errors:
            response = self._healthy_response(expected)
        else:
            response = self._zeros(expected, hints.default_errors.get(expected, CS_OK))
        return [response.changed(changes)]

    def invent_event(self, message: str, changes: Changes) -> Outgoing | None:
        """Return an event for an `Emit`, or None if the client isn't ready for it yet.

        Raises:
            NoValidMessage: If we can't find valid values for the event.
        """
        layout = next(layout for layout in self._service.layouts if str(layout) == message)
        if is_built_in(self._service):
            opaque = OPAQUE_FIELDS.intersection(layout.fields)
            if not opaque <= self._request_fields.keys():
                return None
        latest = self._latest_events.get(layout)
        template = latest.fields() if latest else {}
        values = {name: value for name, value in changes.items() if isinstance(name, str)}
        return encode(self._service, layout, self._healthy_fields(layout, template | values), changes)

    def _remember(self, data: bytes, request: Layout | None) -> None:
        if request is not None:
            if request.id is None:
                self._serial_number = message_id(data)
            with contextlib.suppress(MessageError):
                self._request_fields.update(zip(request.fields, request.decode(data), strict=True))

    def _zeros(self, layout: Layout, error: int) -> Outgoing:
        response = Outgoing(self._service, layout, zeros(layout, error, self._serial_number))
        if layout in (quorum.GETTYPE_RESPONSE, quorum.MODEL_GETTYPE_RESPONSE):
            # A client would refuse a server without a quorum provider, and never reach the script's faults.
            return response.changed({"quorum_type": int(QuorumType.SET)})
        return response

    def _healthy_response(self, layout: Layout) -> Outgoing:
        try:
            fields = self._healthy_fields(layout, {})
        except NoValidMessage:
            # Zeros are valid for many fields that have no strategy, such as an `If` that they turn off.
            response = self._zeros(layout, self._service.fuzz_hints.success_code)
            if not _can_decode(layout, response.data):
                raise
            return response
        return Outgoing(self._service, layout, layout.encode(**fields), fields)

    def _healthy_fields(self, layout: Layout, template: dict[str, Any]) -> dict[str, Any]:
        """Return valid fields, with the values of the template and of earlier requests where possible."""
        header = {}
        if layout.id is None:
            header[layout._header.id] = self._serial_number
        if layout._header.error is not None:
            header[layout._header.error] = self._service.fuzz_hints.success_code
        known = self._request_fields | self._successful_body(layout)
        preferred = {}
        for name, field in named_fields(layout).items():
            if name in known and name not in header and accepts(field, known[name]):
                preferred[name] = known[name]
        return healthy_fields(layout, header, preferred | template)

    def _successful_body(self, layout: Layout) -> dict[str, Any]:
        """Return `{"error": value}`, with the value that means success in the body's `error` field.

        The field's default takes precedence over `success_code`, because the field may be an errno. The
        result is empty if there is no such field, or if the user has registered a strategy for the layout.
        """
        field = named_fields(layout).get("error")
        if field is None or is_registered(layout):
            return {}
        if isinstance(field, c.Default):
            return {"error": field.value}
        return {"error": self._service.fuzz_hints.success_code}


def _can_decode(layout: Layout, data: bytes) -> bool:
    try:
        layout.decode(data)
    except MessageError:
        return False
    return True


def _response_layout(service: ServiceMessages, request: Layout) -> Layout | None:
    """Return the layout of the response that a request expects, or None if there is no match.

    We prefer a response with the same name as the request. Failing that, we use the service's generic
    response, which is named "status", or a response with the same id as the request.
    """
    responses = [layout for layout in service.layouts if layout.kind is Kind.RESPONSE]
    by_name = {layout.name: layout for layout in responses}
    by_id = {layout.id: layout for layout in responses}
    return by_name.get(request.name) or by_name.get("status") or by_id.get(request.id)
