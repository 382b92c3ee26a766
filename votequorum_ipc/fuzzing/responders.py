"""The normal behavior of a hostile server, derived from a service's declaration."""

from __future__ import annotations

import collections
import contextlib
from typing import Any, Final

import construct as c

from ..errors import MessageError
from ..strategies.actions import Changes
from ..strategies.c_libraries import OPAQUE_FIELDS
from ..strategies.plausible import NoPlausibleValue, plausible_fields
from ..strategies.services import is_built_in
from ..strategies.values import named_fields
from ..wire import Kind, Layout, ServiceMessages, identify
from ..wire.layout import CS_OK, RESPONSE_HEADER
from ..wire.setup import REFUSAL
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


class Responder:
    """Produces the normal responses and events for one connection.

    Args:
        service: The service that the client has connected to.
        plausible: Whether responses have plausible values, instead of zeros.
    """

    def __init__(self, service: ServiceMessages, *, plausible: bool) -> None:
        self.events: collections.deque[Outgoing] = collections.deque()
        """The events that have yet to be sent."""
        self._service = service
        self._plausible = plausible
        self._request_fields: dict[str, Any] = {}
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
        """Return the responses to a request, with the changes applied."""
        self._remember(data, request)
        if request is not None and not request.is_answered:
            return []
        if expected is None:
            return [Outgoing(self._service, None, BARE_RESPONSE)]
        hints = self._service.fuzz_hints
        response = None
        if self._plausible and expected not in hints.default_errors:
            response = self._invent(expected, {}, {})
        if response is None:
            error = hints.default_errors.get(expected, hints.success_code if self._plausible else CS_OK)
            data = zeros(expected, error, self._request_fields.get("id", 0))
            response = Outgoing(self._service, expected, data)
        return [response.changed(changes)]

    def invent_event(self, message: str, changes: Changes) -> Outgoing | None:
        """Return an event for an `Emit`, or None if the client isn't ready for it yet."""
        layout = next(layout for layout in self._service.layouts if str(layout) == message)
        if is_built_in(self._service):
            opaque = OPAQUE_FIELDS.intersection(layout.fields)
            if not opaque <= self._request_fields.keys():
                return None
        latest = self._latest_events.get(layout)
        return self._invent(layout, latest.fields() if latest else {}, changes)

    def _remember(self, data: bytes, request: Layout | None) -> None:
        if request is not None:
            with contextlib.suppress(MessageError):
                self._request_fields.update(zip(request.fields, request.decode(data), strict=True))

    def _invent(self, layout: Layout, template: dict[str, Any], changes: Changes) -> Outgoing | None:
        """Encode a message from a template, the fields of earlier requests, and plausible values."""
        known = {"error": self._service.fuzz_hints.success_code}
        for name, field in named_fields(layout).items():
            if name in self._request_fields and _accepts(field, self._request_fields[name]):
                known[name] = self._request_fields[name]
        try:
            fields = plausible_fields(layout, known | template | changes)
        except NoPlausibleValue:
            return None
        return encode(self._service, layout, fields, changes)


def _accepts(field: c.Construct, value: Any) -> bool:
    try:
        field.build(value)
    except Exception:  # An adapter may reject a value with any exception.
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
