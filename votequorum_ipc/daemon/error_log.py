"""Log the errors of a service's own code, which otherwise would only close a client's connection."""

from __future__ import annotations

import logging
import traceback
from types import CodeType

from ..errors import MessageError
from .connection import ServerConnection
from .service import Service

_log = logging.getLogger(__name__)


def is_malformed_request(error: Exception) -> bool:
    """Return whether an exception from `process` only means that a request couldn't be decoded."""
    # `Service.process` only passes on well-formed requests. An override has to decode the others too.
    codes = [frame.f_code for frame, _ in traceback.walk_tb(error.__traceback__)]
    return isinstance(error, MessageError) and Service.process.__code__ not in codes


class ErrorLog:
    """Logs each error of a service at ERROR once, and then at DEBUG, so that no client can fill the log."""

    def __init__(self, service_name: str) -> None:
        self._service_name = service_name
        self._seen: set[tuple[type, frozenset[tuple[CodeType, int]]]] = set()

    def record(self, client: ServerConnection, error: Exception) -> None:
        """Log an exception that a method of the service has raised."""
        lines = frozenset((frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__))
        origin = (type(error), lines)
        level = logging.DEBUG if origin in self._seen else logging.ERROR
        self._seen.add(origin)
        _log.log(level, "%s: a handler failed; closing %r", self._service_name, client, exc_info=error)
