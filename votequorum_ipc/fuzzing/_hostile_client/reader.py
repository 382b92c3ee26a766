"""Read a server's responses and events, but only if a step needs them. Otherwise, they pile up unread."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import Final

from ...strategies.steps import Send
from ...wire import ServiceMessages
from .raw_connection import RawConnection
from .response_log import ResponseLog
from .reused_values import Handles

_MAX_EVENTS: Final = 256
"""How many events we read before a request. A server may send them as fast as we read."""


class Reader:
    """Reads the messages on an attacker's connections, and keeps the values that its steps reuse."""

    def __init__(self, log: ResponseLog) -> None:
        self._log = log
        self._handles: dict[str, Handles] = {}

    def collect_values(self, declarations: Mapping[str, ServiceMessages]) -> None:
        """From now on, read the responses of these services, for their values. Forget any earlier values."""
        self._handles = {name: Handles(service) for name, service in declarations.items()}

    def insert_values(self, connection: RawConnection, step: Send) -> bytes:
        """Return the step's data, with the values that it reuses."""
        handles = self._handles.get(connection.service)
        if handles is None:
            return step.data
        if handles.announced.intersection(step.reuse):
            self.read_events(connection)
        return handles.inserted(step.data, step.reuse)

    def inspect_responses(self, connection: RawConnection) -> None:
        """Log the new responses, and read them if we collect their values."""
        self._log.update(connection)
        if connection.service in self._handles:
            self.read_responses(connection)

    def read_responses(self, connection: RawConnection) -> None:
        """Log and read all queued responses."""
        self._log.update(connection)
        handles = self._handles.get(connection.service)
        while response := connection.receive():
            if handles is not None:
                handles.learn(response)

    def read_events(self, connection: RawConnection) -> None:
        """Read the queued events."""
        handles = self._handles.get(connection.service)
        for event in itertools.islice(iter(connection.receive_event, None), _MAX_EVENTS):
            if handles is not None:
                handles.learn_event(event)
