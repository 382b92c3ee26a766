"""Traces one connection: matches responses with requests, and detects stalls.

Responses carry no request id, but they arrive in request order. We read the response ring before the request
ring, so whenever we see a new response, we're sure to see its request too.

Before we can pair them up in order, we need an idle point, which is a moment when no request is in flight. We
also need an idle point to resynchronize if messages were overwritten before we read them. To recover the
calls that came before the idle point, we work backwards: we pair the last response with the last request, and
so on. If a request's response has been overwritten, we report the call as lost.

All of this only holds for corosync. Other servers may respond with an event, or not at all, so we report
their requests and responses separately.
"""

from __future__ import annotations

import collections
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from .._util.printing import pluralize
from ..wire import Kind
from .messages import Client, Seen, SeenCall, SeenEvent, Trouble, message_name
from .ring import WatchedRing

_IDLE_POINT_SAMPLES: Final = 200
"""How many samples `_find_idle_point` takes.

This is enough samples to span about ten calls from a fast client.
"""

_MAX_PENDING: Final = 10_000
"""The maximum number of outstanding requests. A well-behaved client never reaches this limit."""

_STALL_THRESHOLD: Final = 0.5
"""How many seconds to wait before we report a missing response or an unread event."""

_STALL_REPORT_FACTOR: Final = 10
"""An ongoing stall is reported again each time its duration has grown by this factor."""

_NEARLY_FULL: Final = 0.9

_DEFERRED_CALLS: Final = {"qdevice_register", "tryshutdown", "reload_config"}
"""Calls whose response is deferred until corosync has consulted the cluster.

While one of these calls is pending, the rings look idle.
"""


class _PendingRequest(NamedTuple):
    seen_at: float
    data: bytes


class _IdlePoint(NamedTuple):
    """The write pointers at a moment when no request was in flight."""

    requests: int
    responses: int


class WatchedConnection:
    """A traced connection.

    Args:
        client: The client program, and the service that it is connected to.
        fds: Two file descriptors (header file, then data file) for each of the request, response and event
            rings. This object takes ownership of the file descriptors.
        is_new: Whether the connection was opened after the trace started. If not, the first `poll` also
            yields the earlier messages that are still in the rings.
    """

    def __init__(self, client: Client, fds: Sequence[int], *, is_new: bool) -> None:
        self.client = client
        position = 0 if is_new else None
        self._requests = WatchedRing(fds[0], fds[1], position)
        self._responses = WatchedRing(fds[2], fds[3], position)
        self._events = WatchedRing(fds[4], fds[5], position)
        self._pending: collections.deque[_PendingRequest] = collections.deque()
        self._in_sync = True
        """Whether the next response belongs to the first pending request."""
        self._event_read_pointer = -1
        self._event_progress_at = 0.0
        """When we last saw that the client had read an event, or that its event ring was empty."""
        self._reported_stalls: dict[str, float] = {}
        """For each ongoing stall, how long it had lasted when we last reported it."""

    def close(self) -> None:
        self._requests.close()
        self._responses.close()
        self._events.close()

    def poll(self, now: float) -> Iterator[Seen]:
        """Yield the new calls and events. Raises `MessageError` if a ring is corrupt."""
        if self.client.is_opaque:
            yield from self._poll_unpaired(now)
            return
        if self._in_sync:
            yield from self._poll_calls(now)
        if not self._in_sync:
            yield from self._resynchronize(now)
        yield from self._poll_events(now)

    def unanswered(self, now: float) -> Iterator[SeenCall]:
        """Yield the calls that are still pending. Call this after the connection has closed."""
        for request in self._pending:
            yield SeenCall(now, self.client, request.data, b"", now - request.seen_at)

    def is_flow_controlled(self) -> bool:
        return self._requests.is_flow_controlled()

    def _poll_calls(self, now: float) -> Iterator[SeenCall]:
        new_responses = self._responses.take()
        new_requests = self._requests.take()
        for data in new_requests or ():
            self._pending.append(_PendingRequest(now, data))
        if new_responses is None or new_requests is None or len(self._pending) > _MAX_PENDING:
            self._in_sync = False
            return

        responses = collections.deque(new_responses)
        while self._pending:
            if self._is_one_way(self._pending[0].data):
                response = b""
            elif responses:
                response = responses.popleft()
            else:
                break
            request = self._pending.popleft()
            yield SeenCall(now, self.client, request.data, response, now - request.seen_at)
        if responses:
            self._in_sync = False

    def _poll_events(self, now: float) -> Iterator[Seen]:
        return self._poll_ring(self._events, Kind.EVENT, now)

    def _poll_unpaired(self, now: float) -> Iterator[Seen]:
        # Read the requests last, so that no response or event is reported before the request that caused it.
        events = list(self._poll_events(now))
        responses = list(self._poll_ring(self._responses, Kind.RESPONSE, now))
        yield from self._poll_ring(self._requests, Kind.REQUEST, now)
        yield from responses
        yield from events

    def _poll_ring(self, ring: WatchedRing, kind: Kind, now: float) -> Iterator[Seen]:
        """Yield one record for each new message in a ring."""
        is_first_poll = ring.position is None
        messages = ring.take()
        if messages is None:
            messages = ring.history(ring.write_pointer())
            if not is_first_poll:
                yield Trouble(now, self.client, f"{kind.value}s were overwritten before they could be traced")
        at = 0 if is_first_poll else now
        for data in messages:
            if kind is Kind.REQUEST:
                yield SeenCall(at, self.client, request=data)
            elif kind is Kind.RESPONSE:
                yield SeenCall(at, self.client, request=b"", answer=data)
            else:
                yield SeenEvent(at, self.client, data)

    def _is_one_way(self, request: bytes) -> bool:
        layout = self.client.layout(Kind.REQUEST, request)
        return layout is not None and not layout.is_answered

    def _request_name(self, request: bytes) -> str:
        return message_name(self.client.layout(Kind.REQUEST, request))

    def _resynchronize(self, now: float) -> Iterator[Seen]:
        """Find an idle point, and yield any earlier calls that are still in the rings."""
        idle_point = self._find_idle_point()
        if idle_point is None:
            return
        is_first_poll = self._requests.position is None
        new_requests = self._requests.take(idle_point.requests)
        if new_requests is None:
            requests = self._requests.history(idle_point.requests)
        else:
            requests = [request.data for request in self._pending] + new_requests
        requests = [request for request in requests if not self._is_one_way(request)]
        responses = self._responses.history(idle_point.responses)

        matched = min(len(requests), len(responses))
        if requests and self._request_name(requests[-1]) in _DEFERRED_CALLS:
            # We pair requests with responses by counting backwards from the end. But corosync may not have
            # responded to the last request yet, in which case every pair would be off by one.
            matched = 0
        lost = len(requests) - matched
        if not is_first_poll and (lost or new_requests is None):
            # This is a lower bound, because the ring may have wrapped several times.
            calls = pluralize(max(lost, 1), "call")
            text = f"the ring was overwritten, so the trace is missing at least {calls}"
            yield Trouble(now, self.client, text)
        at = 0 if is_first_poll else now
        for request, response in zip(requests[lost:], responses[len(responses) - matched :], strict=True):
            yield SeenCall(at, self.client, request, response)
        self._pending.clear()
        self._in_sync = True

    def _find_idle_point(self) -> _IdlePoint | None:
        """Poll the ring pointers until no request is in flight. Return None if the client stays busy."""
        samples = set()
        previous: _IdlePoint | None = None
        for _ in range(_IDLE_POINT_SAMPLES):
            written, read = self._requests.pointers()
            current = _IdlePoint(written, self._responses.write_pointer())
            # `previous` holds the previous sample, but only if corosync had read every request at that point.
            # If we have since seen a new response and no new request, then nothing is in flight.
            has_responded = (
                previous is not None
                and previous.requests == current.requests
                and previous.responses != current.responses
            )
            if has_responded and self._requests.write_pointer() == written:
                return current
            previous = current if written == read else None
            samples.add(previous)
        if len(samples) == 1:  # The pointers were the same in every sample.
            return previous
        return None

    def stalls(self, now: float) -> Iterator[Trouble]:
        """Report a response that is overdue, and events that the client is not reading."""
        waited = 0.0
        if self._pending:
            waited = now - self._pending[0].seen_at
        if self._should_report("response", waited):
            name = self._request_name(self._pending[0].data)
            yield Trouble(now, self.client, f"no response to {name} after {waited:.1f} s")

        written, read = self._events.pointers()
        if written == read or read != self._event_read_pointer:
            self._event_read_pointer = read
            self._event_progress_at = now
        if self._should_report("events", now - self._event_progress_at):
            text = f"does not read its events: {self._events.unread_count()} unread"
            used_words = (written - read) % self._events.words
            if used_words > _NEARLY_FULL * self._events.words:
                text += "; the ring is full"
                if not self.client.is_opaque:
                    text += ", so corosync queues further events in memory"
            yield Trouble(now, self.client, text)

    def _should_report(self, stall: str, seconds: float) -> bool:
        if seconds < _STALL_THRESHOLD:
            self._reported_stalls.pop(stall, None)
            return False
        if seconds < _STALL_REPORT_FACTOR * self._reported_stalls.get(stall, 0):
            return False
        self._reported_stalls[stall] = seconds
        return True
