"""Wait for a response that a server sends after it has handled the request, as with `qdevice_register`.

The next steps would otherwise race with that response, so the same attack could have different results. But
a server may never respond to a request, and we can only tell by waiting. So we remember where that was in
vain, and limit the total.
"""

from __future__ import annotations

from time import monotonic, sleep
from typing import Final

from ...errors import CsError
from ...wire import ServiceMessages, identify
from ...wire.header import ID_AND_SIZE
from .._programs.memory import RequestType, ResponseHistory
from .raw_connection import RawConnection

RESPONSE_TIMEOUT: Final = 0.1
"""Seconds to wait for one response."""

_TOTAL_TIMEOUT: Final = 2.0
"""Seconds after which an attack stops waiting. A slow server could otherwise take half a minute for one."""

_MAX_TIMEOUTS: Final = 3
"""The number of attacks that wait in vain for one type of request. On a busy machine, one proves nothing."""

_POLL_INTERVAL: Final = 0.001


class LateResponses:
    """The waits of one attack."""

    def __init__(self, history: ResponseHistory) -> None:
        self._history = history
        self._timed_out: set[RequestType] = set()
        self._abandoned: set[RequestType] = set()
        self._time_left = _TOTAL_TIMEOUT

    def is_expected(self, request: RequestType) -> bool:
        """Return whether a response is worth waiting for."""
        if self._time_left <= 0 or request in self._timed_out:
            return False
        return request in self._history.late or self._history.timeouts[request] < _MAX_TIMEOUTS

    def wait(self, connection: RawConnection, request: RequestType) -> None:
        """Wait until the server has responded or disconnected."""
        start = monotonic()
        while True:
            is_overdue = monotonic() - start > RESPONSE_TIMEOUT
            if connection.has_new_response():
                self._history.late.add(request)
                break
            if is_overdue:
                self._timed_out.add(request)
                self._history.timeouts[request] += 1
                break
            if connection.wait_for_disconnect(_POLL_INTERVAL):
                break
        self._time_left -= monotonic() - start

    def wait_after_leaving(self, request: RequestType) -> None:
        """Let the server finish the request of a client that has left. Nothing shows when it is done."""
        if request in self._abandoned and request not in self._history.late:
            return
        self._abandoned.add(request)
        sleep(RESPONSE_TIMEOUT)
        self._time_left -= RESPONSE_TIMEOUT


def request_type(service: str, declaration: ServiceMessages | None, data: bytes) -> RequestType | None:
    """Return the type of a request, or None if it is malformed. Without a declaration, check its size."""
    if declaration is None:
        if len(data) < ID_AND_SIZE.size:
            return None
        message_id, size = ID_AND_SIZE.unpack_from(data)
        return (service, message_id) if size == len(data) else None
    try:
        layout = identify(declaration, data)
        layout.decode(data)
    except CsError:
        return None
    return service, str(layout)
