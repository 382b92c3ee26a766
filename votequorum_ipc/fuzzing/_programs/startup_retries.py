"""Recognize a server that is listening but not ready yet, and wait for it.

Such a server *defers* its clients: it refuses connections with EAGAIN, as corosync does, or responds with
TRY_AGAIN. We only wait once that has happened. If we probed every new server, a test would never send its
first request, and would miss the bugs in its lazy initialization.
"""

from __future__ import annotations

import errno
import time
from typing import Final

from ...errors import CsErrorCode, MessageError
from ...wire import reply_error
from .processes import Stopwatch

DEFERRALS: Final = frozenset({CsErrorCode.TRY_AGAIN, -errno.EAGAIN})
"""The errors that tell a client to try again, as a `cs_error_t` and as an errno value."""

_MIN_DELAY: Final = 0.002
_MAX_DELAY: Final = 0.1
_GROWTH: Final = 1.25


class Retries:
    """Paces the retries for a server that is starting. The timeout begins at the first retry."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._stopwatch: Stopwatch | None = None
        self._delay = _MIN_DELAY

    def wait(self) -> bool:
        """Sleep until the next retry. Return False instead if the timeout has expired."""
        if self._stopwatch is None:
            self._stopwatch = Stopwatch()
        if self._stopwatch.elapsed() >= self._timeout:
            return False
        time.sleep(self._delay)
        self._delay = min(_GROWTH * self._delay, _MAX_DELAY)
        return True


def is_deferral(response: bytes) -> bool:
    """Return whether a response tells the client to try again."""
    try:
        return reply_error(response) in DEFERRALS
    except MessageError:
        return False
