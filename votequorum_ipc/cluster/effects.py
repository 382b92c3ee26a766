"""The pending side effects of a node's services: multicasts, messages to clients, and timers.

The services of a node share one `Effects` object and never block. After each input the `Cluster` collects the
effects, delivers the multicasts to all nodes in the same order, and returns the responses and events to its
caller.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from ..errors import CsErrorCode
from ..types import TrackFlags
from .messages import Conn, Multicast, Output, ServiceKind, TrackStart

NANOSECONDS = 1_000_000_000
"""Nanoseconds per second. Virtual time is an integer, which avoids floating-point rounding errors."""

MILLISECOND = NANOSECONDS // 1000
"""One millisecond, in nanoseconds."""


class Timer(enum.IntEnum):
    """A node's timers. Timers with the same deadline fire in this order."""

    LAST_MAN_STANDING = 0
    QDEVICE = 1


EventFactory = Callable[[Conn, int], Output | None]
"""Builds the event for a tracker, given its connection and context. Returns None to skip the tracker."""


@dataclass(slots=True)
class Clock:
    """The virtual time of a cluster, in nanoseconds."""

    now: int = 0


@dataclass(slots=True)
class Effects:
    """A node's outgoing messages and running timers."""

    clock: Clock
    multicasts: list[Multicast] = field(default_factory=list)
    outputs: list[tuple[Conn, Output]] = field(default_factory=list)
    deadlines: dict[Timer, int] = field(default_factory=dict)

    def multicast(self, service: ServiceKind, handle: Callable[..., None], *args: Any) -> None:
        """Queue a `Multicast` to all nodes of the partition, including this one."""
        self.multicasts.append(Multicast(service, handle, args))

    def send(self, conn: Conn, output: Output) -> None:
        """Queue a response or an event for a client."""
        self.outputs.append((conn, output))

    def notify(self, trackers: Mapping[Conn, int], make_event: EventFactory) -> None:
        """Queue an event for each tracker, starting with the most recent tracker."""
        for conn in reversed(list(trackers)):
            event = make_event(conn, trackers[conn])
            if event is not None:
                self.send(conn, event)

    def track(
        self, trackers: dict[Conn, int], conn: Conn, request: TrackStart, *current: EventFactory
    ) -> CsErrorCode:
        """Handle a trackstart request. `current` builds the events that describe the current state."""
        if request.flags & (TrackFlags.CURRENT | TrackFlags.CHANGES):
            for make_event in current:
                self.notify({conn: request.context}, make_event)
        if conn in trackers:
            return CsErrorCode.EXIST
        if request.flags & (TrackFlags.CHANGES | TrackFlags.CHANGES_ONLY):
            trackers[conn] = request.context
        return CsErrorCode.OK

    def arm(self, timer: Timer, milliseconds: int) -> None:
        """Start or restart a timer."""
        self.deadlines[timer] = self.clock.now + milliseconds * MILLISECOND

    def cancel(self, timer: Timer) -> bool:
        """Stop a timer, and return whether it was running."""
        return self.deadlines.pop(timer, None) is not None
