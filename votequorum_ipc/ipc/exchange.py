"""Tracks the requests, responses and events of a connection. Nothing here waits or uses an event loop.

Requests are sent in order. We don't wait for a response before sending the next request, provided that the
transport has space for all of the responses. Responses carry no request id, so each response belongs to the
oldest unanswered call. There are four special cases:

- If a call is `deferred`, the daemon may have to wait for other nodes before it can respond. We send nothing
  else until the response arrives.
- If a call's `cost` is 0, its request doesn't get a response. The call is complete as soon as the request is
  sent.
- If a call has `is_skipped_by`, its request may or may not get a response. We can tell by the next response.
- If a call is not `wanted`, it was cancelled or was sent by `post`. We pass the response to the call's `undo`
  function if it has one, and otherwise discard the response.

Events are moved from the transport to an `EventQueue` whenever a task polls the connection. If we let the
event ring fill up, corosync would queue further events in its own memory, without a limit, and retry sending
them 20 times per second. When the queue exceeds its limit, the program receives the queued events and then an
error. If the events carry application data, the client can choose to stop reading at the limit instead, and
let corosync queue the rest.
"""

from __future__ import annotations

import collections
import contextlib
import copy
import itertools
import time
from collections.abc import Callable, Iterable
from typing import Final

from ..errors import Busy, CsError, Library, MessageError, QueueFull, TryAgain, is_system_error
from .event_queue import EventQueue
from .transport import DAEMON_GONE_HINT, FLOW_CONTROL_PAUSED, FLOW_CONTROL_TRY_AGAIN, Transport

MAX_UNREAD_EVENT_BYTES: Final = 8 << 20
"""Maximum memory for the queued events of one connection, in bytes. This is enough for about 35,000
membership changes in a three-node cluster."""

LENGTH_CHECK_INTERVAL: Final = 200e-6
"""Seconds between checks for truncated shared files. A check makes one system call per file, which adds
about 7% to the cost of back-to-back calls. If operations are further apart than this interval, we check
before every operation."""

Undo = Callable[[bytes], bytes | None]
"""Given the response to a cancelled request, returns a request that reverts its effect, or None."""


class Waiter:
    """Represents a task that is waiting for a response or an event."""

    __slots__ = ("ready",)

    def __init__(self) -> None:
        self.ready = False


class CallbackWaiter(Waiter):
    """A waiter that calls a function when it is ready, instead of waking a task."""

    __slots__ = ("callback",)

    def __init__(self, callback: Callable[[], None]) -> None:
        super().__init__()
        self.callback = callback


class PendingCall(Waiter):
    """A request and, once it is ready, its response or error."""

    __slots__ = (
        "cost",
        "deferred",
        "error",
        "follow_up",
        "is_skipped_by",
        "message",
        "on_refusal",
        "refuse_if_paused",
        "response",
        "rollback",
        "undo",
        "wanted",
    )

    def __init__(self, message: bytes, cost: int, deferred: bool = False, undo: Undo | None = None) -> None:
        self.ready = False
        self.message = message
        self.cost = cost
        """How much of `Transport.response_capacity` the response takes up, or 0 if there is no response."""
        self.deferred = deferred
        self.wanted = True
        """Whether a task is waiting for the response."""
        self.undo = undo
        self.rollback: Undo | None = None
        """See `Connection.request`."""
        self.follow_up: Callable[[bytes], PendingCall | None] | None = None
        """A callback that takes the response and may return another call, which is sent before any queued
        calls."""
        self.is_skipped_by: Callable[[bytes], bool] | None = None
        """Returns whether a response belongs to the next call. If so, this call's `response` stays empty."""
        self.refuse_if_paused = False
        """Whether to also fail with `TryAgain` if the flow control level is `FLOW_CONTROL_PAUSED`."""
        self.on_refusal: Callable[[], None] | None = None
        """Called as soon as the call fails with `TryAgain`, before its task resumes."""
        self.response = b""
        self.error: CsError | None = None


class Exchange:
    """Sends a connection's requests, matches them with their responses, and queues incoming events.

    If the transport raises an error, all pending calls fail with that error.
    """

    def __init__(self, transport: Transport, wake: Callable[[Waiter], None]) -> None:
        """Create an exchange that calls `wake` for each waiter that becomes ready."""
        self.events = EventQueue()
        self.error: CsError | None = None
        """The error that made the connection unusable. Read-only."""
        self.error_is_reported = False
        """Whether a call has failed with `error`. Read-only."""
        self._unsent: collections.OrderedDict[PendingCall, None] = collections.OrderedDict()
        """The send queue. It is an ordered set, so that cancelling thousands of calls stays fast."""
        self._unanswered: collections.deque[PendingCall] = collections.deque()
        self._responses_until_confirmed = 0
        """How many more responses prove that the daemon has read the latest request that gets none."""
        self._pause_when_full = False
        self._check_lengths_at = 0.0
        self._event_waiters: dict[Waiter, None] = {}
        self._pending_undos = 0
        """How many cancelled calls are still in flight and need to be undone. Until they have been undone, we
        send nothing else."""
        self._is_in_transport = False
        self._transport = transport
        self._wake = wake
        self._capacity = transport.response_capacity

    # --- calls ---

    def queue(self, calls: Iterable[PendingCall]) -> None:
        """Add calls to the send queue. The connection must be usable."""
        for call in calls:
            self._unsent[call] = None

    def send(self) -> None:
        """Send as many queued requests as possible."""
        if self.error is None and self._unsent:
            self._guarded(self._send)

    def receive(self, *, has_hung_up: bool = False) -> None:
        """Receive all available responses and events, and wake their waiters.

        If the daemon `has_hung_up`, the remaining calls fail.
        """
        if self.error is None:
            self._guarded(self._receive)
        if has_hung_up and self.error is None:
            self.fail(Library(f"the daemon closed the connection: {DAEMON_GONE_HINT}"))

    def send_immediately(self, call: PendingCall) -> bool:
        """Send a request and check for its response. This is the fast path for a single caller.

        Returns:
            True if the request was sent or the call has failed. False if the caller must queue the call, for
            example because other calls are pending or the transport is full.
        """
        if self._unanswered or self._unsent or self.error is not None:
            return False
        self._guarded(self._send_immediately, call)
        if self.error is not None and not call.ready:
            call.error = self.report_error()
            call.ready = True
        return call.ready or bool(self._unanswered)

    def expects_response(self) -> bool:
        """Return whether a request has been sent and not answered yet."""
        return bool(self._unanswered)

    def has_unconfirmed_message(self) -> bool:
        """Return whether a request that gets no response was sent, and is not known to have been read."""
        return self._responses_until_confirmed > 0

    def oldest_unanswered(self) -> PendingCall | None:
        """Return the call that the next response belongs to, if any."""
        return self._unanswered[0] if self._unanswered else None

    def is_idle(self) -> bool:
        """Return whether no request is queued or unanswered."""
        return not (self._unsent or self._unanswered)

    def abandon(self, call: PendingCall) -> None:
        """Give up on a cancelled call. If the request was already sent, try to undo its effect."""
        call.wanted = False
        if call.ready:
            self._undo(call)
        elif call in self._unsent:
            del self._unsent[call]
        elif call.undo is not None and call in self._unanswered:
            self._pending_undos += 1

    def _undo(self, call: PendingCall) -> None:
        message = None
        if call.undo is not None and call.error is None:
            with contextlib.suppress(CsError):  # if the response is malformed, we don't know what to undo
                message = call.undo(call.response)
        if message is not None and self.error is None:
            undo_call = PendingCall(message, call.cost)
            undo_call.wanted = False
            self._queue_first(undo_call)

    def _queue_first(self, call: PendingCall) -> None:
        self._unsent[call] = None
        self._unsent.move_to_end(call, last=False)

    # --- events ---

    def pause_when_full(self) -> None:
        """Stop reading when `events` is full, instead of failing with `QueueFull`.

        This is close to the behavior of the C libraries, which leave all unread events queued in the daemon.
        """
        self._pause_when_full = True

    def add_event_waiter(self, waiter: Waiter) -> None:
        """Wake `waiter` at the next event or failure. We wake all waiters, and the first to run wins."""
        self._event_waiters[waiter] = None

    def remove_event_waiter(self, waiter: Waiter) -> None:
        self._event_waiters.pop(waiter, None)

    # --- the end of the connection ---

    def hand_over(self) -> Exchange | None:
        """Before closing, return a new exchange that awaits the responses, or None if none must be awaited.

        We must await the response to a request that has a `rollback`, unless we can still withdraw the
        request. Such a request is deferred, so nothing was sent after it.
        """
        if not self._unanswered or self._unanswered[-1].rollback is None:
            return None
        if self._transport.withdraw_last_request():
            return None
        successor = Exchange(self._transport, _wake_nobody)
        successor._capacity = self._capacity
        for call in self._unanswered:
            orphan = PendingCall(call.message, call.cost, call.deferred)
            orphan.wanted = False
            orphan.rollback = call.rollback
            successor._unanswered.append(orphan)
        return successor

    def schedule_rollback(self) -> None:
        """Arrange for the unanswered request that has a `rollback` to be undone once its response arrives."""
        for call in self._unanswered:
            if call.rollback is not None and call.undo is None:
                call.undo = call.rollback
                self._pending_undos += 1

    def report_error(self) -> CsError:
        """Return a copy of `error`, for a call to raise."""
        assert self.error is not None
        self.error_is_reported = True
        return copy.copy(self.error)

    def disable(self, error: CsError) -> None:
        """Never touch the transport again. Unlike `fail`, this doesn't wake any waiters."""
        self.error = error

    def detach(self) -> None:
        """Forget the `wake` function of a failed exchange, which breaks the reference cycle through it."""
        self._wake = _wake_nobody

    def fail(self, error: CsError) -> None:
        """Mark the connection as unusable, and wake all waiters.

        Each pending call gets its own copy of the error.
        """
        try:
            self._fail(error)
        except BaseException:
            # A signal handler raised an exception partway through. We must still wake the remaining waiters,
            # or other threads would wait forever.
            self._fail(error)
            raise

    def _fail(self, error: CsError) -> None:
        self.error = error
        for call in (*self._unanswered, *self._unsent):
            call.error = self.report_error() if call.wanted else error
            self._finish(call)
        self._unanswered.clear()
        self._unsent.clear()
        self._wake_event_waiters()

    # --- the transport ---

    def _guarded(self, operation: Callable[..., None], *args: PendingCall) -> None:
        """Run an operation that uses the transport, and abort the connection if it raises."""
        if self._is_in_transport:
            raise Busy("a signal handler interrupted a call on this connection")
        try:
            self._is_in_transport = True
            if time.perf_counter() < self._check_lengths_at or self._check_lengths():
                operation(*args)
        except QueueFull as error:
            self._abort(error)
        except BaseException as error:
            if isinstance(error, Library | MessageError) or is_system_error(error):
                with contextlib.suppress(CsError, OSError):
                    # Keep the events that the daemon delivered before the failure.
                    self._receive()
                self._abort(_as_cs_error(error))
                return
            # A signal handler raised an exception, so the operation may be incomplete. If we kept using the
            # connection, the next response could go to the wrong call, or corosync could block waiting for a
            # notification byte.
            reason = f"{type(error).__name__} was raised while a message was being sent or received"
            self._abort(Library(f"the connection was closed because {reason}; reconnect to continue"))
            raise
        finally:
            self._is_in_transport = False

    def _check_lengths(self) -> bool:
        """Abort the connection and return False if a shared file has been truncated."""
        self._check_lengths_at = time.perf_counter() + LENGTH_CHECK_INTERVAL
        try:
            self._transport.check_lengths()
        except (MessageError, OSError) as error:
            if isinstance(error, OSError) and not is_system_error(error):
                raise
            # The shared memory must not be accessed again, not even to read earlier events.
            self._abort(_as_cs_error(error))
            return False
        return True

    def _abort(self, error: CsError) -> None:
        self.fail(error)
        self._transport.hang_up()

    def _send(self) -> None:
        level = self._transport.flow_control()
        if level == FLOW_CONTROL_TRY_AGAIN:
            # Only reject the calls that a task is waiting for. The others stay in the queue, since there's no
            # task to retry them.
            self._reject([call for call in self._unsent if call.wanted])
            return
        if level == FLOW_CONTROL_PAUSED:
            self._reject([call for call in self._unsent if call.refuse_if_paused])
        batch = self._next_batch()
        if not batch:
            return
        if self._responses_until_confirmed and batch[0].cost:
            self._confirm_if_read()
        sent = self._transport.send([call.message for call in batch])
        for call in batch[:sent]:
            if call.cost:
                self._unanswered.append(call)
                self._capacity -= call.cost
            else:
                self._responses_until_confirmed = len(self._unanswered) + 1
                self._finish(call)
            # This comes last, so that fail() can find the call if we're interrupted.
            del self._unsent[call]

    def _send_immediately(self, call: PendingCall) -> None:
        transport = self._transport
        if self._responses_until_confirmed:
            self._confirm_if_read()
        if transport.flow_control() == FLOW_CONTROL_TRY_AGAIN or not transport.send((call.message,)):
            return
        response = transport.receive()
        if response is not None and transport.is_idle():
            call.response = response
            call.ready = True
            self._responses_until_confirmed = 0
            return
        self._unanswered.append(call)
        self._capacity -= call.cost
        if response is not None:
            self._deliver(response)
        self._receive()

    def _confirm_if_read(self) -> None:
        """Call this before sending a request, which could later be mistaken for an unread message."""
        if self._transport.server_has_read_requests():
            self._responses_until_confirmed = 0

    def _reject(self, calls: list[PendingCall]) -> None:
        for call in calls:
            call.error = TryAgain("the daemon has enabled flow control; try again later")
            if call.on_refusal is not None:
                call.on_refusal()
            self._finish(call)
            del self._unsent[call]

    def _next_batch(self) -> list[PendingCall]:
        """Return the queued calls that we can send now without overflowing the response buffer."""
        batch: list[PendingCall] = []
        if self._unanswered and (self._pending_undos or self._unanswered[-1].deferred):
            return batch
        capacity = self._capacity
        max_count = self._transport.max_unanswered - len(self._unanswered)
        for call in itertools.islice(self._unsent, max_count):
            capacity -= call.cost
            if capacity < 0 and (batch or self._unanswered):
                break
            batch.append(call)
            if call.deferred:
                break
        return batch

    def _receive(self) -> None:
        transport = self._transport
        while (response := transport.receive()) is not None:
            self._deliver(response)
        events = self.events
        while events.size <= MAX_UNREAD_EVENT_BYTES:
            event = transport.receive_event()
            if event is None:
                break
            events.append(event)
        if events.size > MAX_UNREAD_EVENT_BYTES and not self._pause_when_full:
            raise QueueFull(
                f"unread events exceeded {MAX_UNREAD_EVENT_BYTES} bytes; reconnect and start tracking again"
            )
        transport.exchange_notifications()
        if events.size and self._event_waiters:
            self._wake_event_waiters()

    def _deliver(self, response: bytes) -> None:
        """Complete the oldest pending call."""
        if not self._unanswered:
            raise MessageError("the daemon sent a response, but no request was pending", field="response")
        call = self._unanswered[0]
        if response and call.is_skipped_by is not None and call.is_skipped_by(response):
            self._deliver(b"")
            self._deliver(response)
            return
        call.response = response
        call.ready = True
        self._unanswered.popleft()
        self._capacity += call.cost
        if self._responses_until_confirmed:
            self._responses_until_confirmed -= 1
        self._wake(call)
        if not call.wanted and call.undo is not None:
            self._pending_undos -= 1
            self._undo(call)
        if call.wanted and call.follow_up is not None:
            successor = None
            with contextlib.suppress(CsError):  # if the response is malformed, the caller will report it
                successor = call.follow_up(response)
            if successor is not None:
                self._queue_first(successor)

    def _wake_event_waiters(self) -> None:
        for waiter in reversed(list(self._event_waiters)):
            self._finish(waiter)
        self._event_waiters.clear()

    def _finish(self, waiter: Waiter) -> None:
        waiter.ready = True
        self._wake(waiter)


def _wake_nobody(waiter: Waiter) -> None:
    pass


def _as_cs_error(error: BaseException) -> CsError:
    """Convert a transport error. A failed system call is fatal, so it maps to `Library`, never `TryAgain`."""
    if isinstance(error, CsError):
        return error
    reason = getattr(error, "strerror", error)
    return Library(f"a system call on the connection failed: {reason}; reconnect to continue")
