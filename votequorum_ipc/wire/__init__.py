"""Defines the messages with the `construct` library. This package does no I/O.

Most programs only need a few names:

- `votequorum.GETINFO`, `votequorum.GETINFO_RESPONSE` and so on: the `Layout` of each message. Call its
  `encode`, `decode` or `dump` method, or use its `construct` attribute, an ordinary construct definition.
- `votequorum.MESSAGES.from_client` and `from_server`: construct definitions for a frame of unknown type.
- `identify`: returns the layout of a frame.

`votequorum`, `quorum`, `cmap`, `cfg` and `cpg` define corosync's services, and `setup` defines libqb's own
messages and shared memory. Use `ServiceMessages` to define the messages of any other libqb service.
"""

from __future__ import annotations

from typing import Final

from ..errors import InvalidParam, MessageError
from . import cfg as cfg
from . import cmap as cmap
from . import cpg as cpg
from . import quorum as quorum
from . import setup as setup
from . import votequorum as votequorum
from .header import message_id, reply_error
from .layout import FuzzHints, Kind, Layout, ServiceMessages

__all__ = [
    "SERVICES",
    "FuzzHints",
    "Kind",
    "Layout",
    "ServiceMessages",
    "identify",
    "message_id",
    "reply_error",
    "service_messages",
]

_BUILT_IN: Final = {
    module.MESSAGES.name: module.MESSAGES for module in (setup, votequorum, quorum, cmap, cfg, cpg)
}

SERVICES: Final[dict[str, tuple[Layout, ...]]] = {
    name: messages.layouts for name, messages in _BUILT_IN.items()
}
"""The messages of each of corosync's services. The key "setup" holds libqb's handshake messages."""


def service_messages(service: str | ServiceMessages) -> ServiceMessages:
    """Return the messages of one of corosync's services. A `ServiceMessages` is returned unchanged.

    Raises:
        InvalidParam: If corosync has no service with this name.
    """
    if isinstance(service, ServiceMessages):
        return service
    if service not in _BUILT_IN:
        raise InvalidParam(f"unknown service {service!r}; expected one of {', '.join(_BUILT_IN)}")
    messages: ServiceMessages = _BUILT_IN[service]
    return messages


def identify(service: str | ServiceMessages, raw: bytes, from_server: bool = False) -> Layout:
    """Return the layout of a message.

    If the service has layouts whose `id` is None, we choose the first layout that can decode the message.

    Args:
        service: The name of one of corosync's services, or a `ServiceMessages` object.
        raw: The message, or at least its id.
        from_server: True if the message is a response or an event. The id alone doesn't tell us, because a
            request can have the same id as a response.

    Raises:
        MessageError: If the service has no such message.
        InvalidParam: If the service is unknown.
    """
    messages = service_messages(service)
    found = messages.candidates(raw, from_server) + setup.MESSAGES.candidates(raw, from_server)
    if not found:
        kind = "response or event" if from_server else "request"
        raise MessageError(f"{messages.name} has no {kind} with id {message_id(raw)}", field="message.id")
    if any(layout.id is None for layout in found):
        if message_id(raw) == setup.AUTHENTICATE:
            found.sort(key=lambda layout: layout.id is None)  # libqb reserves this id for its handshake.
        for layout in found:
            if _can_decode(layout, raw):
                return layout
    # An error response can have the same id as the normal response, so we compare the sizes too.
    for layout in found:
        if layout.fixed_size == len(raw) or _fits_variable_size(layout, raw):
            return layout
    return found[0]


def _can_decode(layout: Layout, raw: bytes) -> bool:
    try:
        layout.decode(raw)
    except MessageError:
        return False
    return True


def _fits_variable_size(layout: Layout, raw: bytes) -> bool:
    return layout.fixed_size is None and len(raw) >= layout.least_size
