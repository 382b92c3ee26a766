"""Record the error codes of a server's responses, which an attacker leaves unread."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from typing import Final

from ...errors import CsError, CsErrorCode
from ...wire.header import ID_AND_SIZE
from .._programs.startup_retries import DEFERRALS
from .raw_connection import RawConnection

RequestId = tuple[str, int]
"""A request's service, and the `id` in its header."""

_SUCCESS: Final = frozenset({0, CsErrorCode.OK})
"""A service reports either errno values or a `cs_error_t`."""


def request_id(service: str, data: bytes) -> RequestId | None:
    """Return the type of a request, or None if its header is truncated."""
    if len(data) < ID_AND_SIZE.size:
        return None
    return service, ID_AND_SIZE.unpack_from(data)[0]


class ResponseLog:
    """The responses to one attack. Each is attributed to the latest request on its connection."""

    def __init__(self) -> None:
        self.was_deferred = False
        """Whether the server has deferred its first response on any connection."""
        self._errors: defaultdict[RequestId, set[int]] = defaultdict(set)
        self._latest_requests: dict[RawConnection, RequestId | None] = {}
        self._answered: set[RawConnection] = set()

    def record_request(self, connection: RawConnection, data: bytes) -> None:
        self._latest_requests[connection] = request_id(connection.service, data)

    def update(self, connection: RawConnection) -> None:
        """Record the responses that have arrived since the previous call."""
        with contextlib.suppress(OSError, CsError):
            for error in connection.peek_errors():
                if connection not in self._answered:
                    self._answered.add(connection)
                    # The probe can't see a deferral if the server becomes ready during the attack.
                    self.was_deferred |= error in DEFERRALS
                if request := self._latest_requests.get(connection):
                    self._errors[request].add(error)

    def succeeded(self) -> set[RequestId]:
        """Return the requests that have succeeded at least once."""
        return {request for request, errors in self._errors.items() if errors & _SUCCESS}

    def failed(self) -> set[RequestId]:
        """Return the requests that have had responses, but neither a success nor a deferral."""
        harmless = _SUCCESS | DEFERRALS
        return {request for request, errors in self._errors.items() if errors.isdisjoint(harmless)}
