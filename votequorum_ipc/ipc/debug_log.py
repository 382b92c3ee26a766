"""Logs every message of a connection at DEBUG level.

We check the log level once, when the connection is opened. If DEBUG is disabled, we don't install the logging
wrapper, so there is no overhead.

Programs often enable DEBUG for all loggers, so we redact fields that can hold keys, passwords or application
data. For messages with such fields, the log shows the size but not the values.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import Any, Final, cast

from .._describe import describe
from ..errors import CsError, CsErrorCode
from ..wire import identify
from .transport import Transport

_log: Final = logging.getLogger("votequorum_ipc")

_SECRET_FIELDS: Final = ("value", "old_value", "new_value", "message", "extra_info")
"""The fields to redact. They hold cmap values, cpg messages and a quorum device's extra info."""

_REQUEST_HEADER_SIZE: Final = 16
"""How many bytes of an unknown message to log. This covers just the id and the size, so it can't reveal any
secrets."""


def with_debug_log(transport: Transport, service: str) -> Transport:
    """Wrap the transport to log its messages, if the `votequorum_ipc` logger is enabled for DEBUG."""
    if not _log.isEnabledFor(logging.DEBUG):
        return transport
    return cast("Transport", _LoggingTransport(transport, service))


class _LoggingTransport:
    def __init__(self, transport: Transport, service: str) -> None:
        self._transport = transport
        self._service = service

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def send(self, messages: Sequence[bytes]) -> int:
        count = self._transport.send(messages)
        for message in messages[:count]:
            _log.debug("%s -> %s", self._service, _summarize(self._service, message, from_server=False))
        return count

    def receive(self) -> bytes | None:
        return self._log_received(self._transport.receive())

    def receive_event(self) -> bytes | None:
        return self._log_received(self._transport.receive_event())

    def _log_received(self, message: bytes | None) -> bytes | None:
        if message is not None:
            _log.debug("%s <- %s", self._service, _summarize(self._service, message, from_server=True))
        return message


def _summarize(service: str, message: bytes, *, from_server: bool) -> str:
    """Describe a message without revealing secrets."""
    try:
        layout = identify(service, message, from_server=from_server)
    except CsError:
        return f"{len(message)} bytes, header {message[:_REQUEST_HEADER_SIZE].hex(' ')}"
    try:
        decoded = layout.decode(message)
    except CsError:
        # The description includes the error code, or says which field is invalid.
        return describe(layout, message)
    secret_fields = [name for name in _SECRET_FIELDS if hasattr(decoded, name)]
    is_failure = layout.title.endswith("response") and decoded.error not in (0, CsErrorCode.OK)
    if is_failure or not secret_fields:
        return describe(layout, message)
    parts = []
    for name in ("key_name", "group_name"):
        if hasattr(decoded, name):
            parts.append(repr(getattr(decoded, name)))
    for name in secret_fields:
        parts.append(f"{name} redacted")
    return f"{layout.title} ({len(message)} bytes): {', '.join(parts)}"
