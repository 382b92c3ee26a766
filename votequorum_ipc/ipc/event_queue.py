"""The queue of a connection's unread events.

This is the only place where an event waits between the transport and the program, so the queue also decides
whether `Connection.fileno` is readable.
"""

from __future__ import annotations

import collections
from typing import Final

from .._runtime.readiness import Readiness

_OVERHEAD: Final = 48
"""CPython's overhead for a `bytes` object and its slot in a deque, in bytes."""


class EventQueue:
    """Unread events, oldest first."""

    def __init__(self) -> None:
        self.size = 0
        """The memory that the events use, in bytes. Read-only."""
        self._messages: collections.deque[bytes] = collections.deque()
        self._readiness: Readiness | None = None

    def __len__(self) -> int:
        return len(self._messages)

    def report_to(self, readiness: Readiness) -> None:
        """From now on, keep `readiness` set for as long as the queue is not empty."""
        readiness.set(bool(self._messages))
        self._readiness = readiness

    def append(self, message: bytes) -> None:
        if self._readiness is not None:
            self._readiness.set(True)
        self.size += len(message) + _OVERHEAD
        self._messages.append(message)

    def put_back(self, message: bytes) -> None:
        """Make `message` the oldest event."""
        self.append(message)
        self._messages.rotate()

    def peek(self) -> bytes | None:
        """Return the oldest event, or None if the queue is empty."""
        if not self._messages:
            return None
        return self._messages[0]

    def remove_oldest(self) -> None:
        """Remove the oldest event. If a signal handler raises an exception, the event stays in the queue."""
        size = len(self._messages[0]) + _OVERHEAD
        if size == self.size and self._readiness is not None:
            try:
                self._readiness.set(False)
            except BaseException:
                self._readiness.set(True)
                raise
        # CPython runs signal handlers at calls, so there must be none from here on.
        self.size -= size
        del self._messages[0]
