"""Decide when to refuse a client that reconnects.

A correct client may reconnect for as long as corosync accepts it, so a fault that lasts would keep it running
forever. A refusal tells it that corosync is gone. Open connections are not affected, so a client that repeats
a call on one of them still hangs.
"""

from __future__ import annotations

import collections
from typing import Final

MAX_RETRIES: Final = 5
"""How often a long-running client may reconnect to a service after a fault in that service."""


class Reconnects:
    """Counts a server's connections by service.

    Args:
        limits_retries: Whether `MAX_RETRIES` applies. A client that finishes by itself may open a connection
            for each of its calls, and must be able to make them all.
    """

    def __init__(self, *, limits_retries: bool) -> None:
        self.count = 0
        """The highest number of reconnects to one service."""
        self.is_refusing = False
        """Whether to refuse all further connections."""
        self.refusals = 0
        """The number of refusals that the server has sent, apart from those in its script."""
        self._limits_retries = limits_retries
        self._connections: collections.Counter[str] = collections.Counter()
        self._retries: collections.Counter[str] = collections.Counter()
        self._faulty_services: set[str] = set()
        """The services that have had a fault since their latest connection began."""

    def record_fault(self, service: str) -> None:
        self._faulty_services.add(service)

    def admit(self, service: str) -> bool:
        """Count a new connection, and return whether to serve it."""
        self.count = max(self.count, self._connections[service])
        self._connections[service] += 1
        if service in self._faulty_services:
            self._faulty_services.remove(service)
            self._retries[service] += 1
        if self._limits_retries and self._retries[service] > MAX_RETRIES:
            self.is_refusing = True
        return not self.is_refusing
