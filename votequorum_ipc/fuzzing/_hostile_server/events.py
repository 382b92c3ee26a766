"""Send the events of one connection, and queue those that don't fit into its transport.

Unlike the simulator's `Outbox`, the queue has no limit, and it keeps each event's layout for the record.
"""

from __future__ import annotations

import collections
import contextlib
from collections.abc import Callable

from ...daemon.transport import ServerTransport
from ...errors import CsError
from ...strategies.actions import FLOOD_SIZE, Emit
from ...wire import Kind, ServiceMessages
from ...wire.header import CS_OK
from .corosync_responses import SimulatedResponder
from .faults import Effects
from .generic_responses import Responder, zeros
from .outgoing import Outgoing


class EventSender:
    """Sends all events of one connection.

    Args:
        service: The service that the client has connected to.
        transport: The connection's transport.
        responder: The source of the normal events.
        trigger_faults: Called with the names of the service and of each normal event.
        sent: Each event that the transport has accepted is appended to this list.
    """

    def __init__(
        self,
        service: ServiceMessages,
        transport: ServerTransport,
        responder: Responder,
        trigger_faults: Callable[[str, str], Effects],
        sent: list[Outgoing],
    ) -> None:
        self.emits: list[Emit] = []
        """The script's additional events. Each stays here until the client is ready for it."""
        self._service = service
        self._transport = transport
        self._responder = responder
        self._trigger_faults = trigger_faults
        self._sent = sent
        self._queue: collections.deque[Outgoing] = collections.deque()

    @property
    def backlog(self) -> int:
        """The number of events and notification bytes that are waiting for space."""
        return len(self._queue) + self._transport.doorbells_due()

    def send_pending(self) -> None:
        """Send the responder's events and the script's, as far as there is space for them."""
        while self._responder.events:
            event = self._responder.events.popleft()
            effects = self._trigger_faults(self._service.name, str(event.layout))
            self._queue.append(event.changed(effects.changes))
            self.emits += effects.emits

        for emit in list(self.emits):
            if invented := self._responder.invent_event(emit.message, emit.changes):
                self._queue += [invented] * emit.count
                self.emits.remove(emit)
        self.flush()

    def flush(self) -> None:
        """Send the backlog, as far as there is space for it. Drop an event that exceeds the maximum size."""
        with contextlib.suppress(CsError):
            if self._transport.doorbells_due():
                self._transport.settle(answered=0)
            while self._queue:
                event = self._queue[0]
                if len(event.data) <= self._transport.max_msg_size and not self.try_send(event):
                    break
                self._queue.popleft()

    def try_send(self, event: Outgoing) -> bool:
        """Send an event without queueing it. Return False if the transport is full."""
        if not self._transport.notify(event.data):
            return False
        self._sent.append(event)
        return True

    def flood(self) -> None:
        """Send the service's smallest event `FLOOD_SIZE` times, or until the transport is full."""
        event = self._flood_event()
        if event is None:
            return
        for _ in range(FLOOD_SIZE):
            if not self.try_send(event):
                break

    def _flood_event(self) -> Outgoing | None:
        events = [layout for layout in self._service.layouts if layout.kind is Kind.EVENT]
        if not events:
            return None
        smallest = min(events, key=lambda layout: layout.least_size)
        event = Outgoing(self._service, smallest, zeros(smallest, CS_OK))
        if isinstance(self._responder, SimulatedResponder) and "context" in smallest.fields:
            # The context may be a pointer, so a healthy server only sends the client's own.
            fields = {name: value for name, value in event.fields().items() if name != "context"}
            return self._responder.invent_event(str(smallest), fields)
        return event
