"""Unit tests for `Exchange`: the order of requests, who receives what, and what happens on failure."""

from __future__ import annotations

import copy
import errno
import socket
import time
from collections.abc import Callable, Sequence
from typing import Any, Final, Literal, NamedTuple

import pytest
from hypothesis import given
from hypothesis import strategies as st

from votequorum_ipc import Busy, CsError, Library, MessageError, QueueFull, TryAgain
from votequorum_ipc.ipc.exchange import Exchange, PendingCall, Undo, Waiter
from votequorum_ipc.ipc.transport import FLOW_CONTROL_PAUSED, FLOW_CONTROL_TRY_AGAIN

EVENT_OVERHEAD: Final = 48
"""The memory that an event uses in addition to its content, in bytes."""

FLOW_CONTROL_OFF: Final = 0


class ScriptedTransport:
    """A transport that delivers what it is given, and records what is sent."""

    name: Literal["shm"] = "shm"

    def __init__(self, response_capacity: int, max_unanswered: int) -> None:
        self.response_capacity = response_capacity
        self.max_unanswered = max_unanswered

        # The script, which tests can change.
        self.max_batch = 1000
        """The maximum number of messages that one `send` accepts."""
        self.flow_control_level = FLOW_CONTROL_OFF
        self.responses: list[bytes] = []
        self.events: list[bytes] = []
        self.failure: BaseException | None = None
        """Raised when there is no event to deliver."""
        self.truncation_error: CsError | OSError | None = None
        """Raised by `check_lengths`."""

        # The record of what the exchange has done.
        self.sent: list[bytes] = []
        self.failures_raised = 0
        self.hang_ups = 0
        self.length_checks = 0
        self.notification_exchanges = 0

    @property
    def event_socket(self) -> socket.socket:
        raise AssertionError("this transport cannot wait")

    def check_lengths(self) -> None:
        self.length_checks += 1
        if self.truncation_error is not None:
            raise self.truncation_error

    def cost(self, response_size: int) -> int:
        return response_size

    def flow_control(self) -> int:
        return self.flow_control_level

    def send(self, messages: Sequence[bytes]) -> int:
        accepted = messages[: self.max_batch]
        self.sent += accepted
        return len(accepted)

    def receive(self) -> bytes | None:
        return self.responses.pop(0) if self.responses else None

    def receive_event(self) -> bytes | None:
        if self.events:
            return self.events.pop(0)
        if self.failure is not None:
            self.failures_raised += 1
            raise self.failure
        return None

    def is_idle(self) -> bool:
        return not (self.responses or self.events or self.failure)

    def exchange_notifications(self) -> None:
        self.notification_exchanges += 1

    def needs_polling(self) -> bool:
        return False

    def hang_up(self) -> None:
        self.hang_ups += 1

    def close(self, **_: Any) -> None: ...

    def close_copy(self) -> None: ...


class ScriptedExchange(Exchange):
    """An exchange over a scripted transport, and the waiters that it woke."""

    def __init__(self, transport: ScriptedTransport) -> None:
        self.woken: list[Waiter] = []
        self.transport = transport
        super().__init__(transport, self.woken.append)

    def queue_call(
        self, request: bytes, cost: int = 1, deferred: bool = False, undo: Undo | None = None
    ) -> PendingCall:
        """Queue a call."""
        call = PendingCall(request, cost, deferred, undo)
        self.queue([call])
        return call

    def send_queued(self) -> list[bytes]:
        """Send the queued calls that may be sent now, and return their messages."""
        before = len(self.transport.sent)
        self.send()
        return self.transport.sent[before:]

    def receive_responses(self, *responses: bytes) -> None:
        """Make the transport deliver these responses, and receive them."""
        self.transport.responses += responses
        self.receive()

    def receive_events(self, *events: bytes) -> None:
        """Make the transport deliver these events, and receive them."""
        self.transport.events += events
        self.receive()

    def take_event(self):
        event = self.events.peek()
        self.events.remove_oldest()
        return event

    def take_all_events(self):
        return [self.take_event() for _ in range(len(self.events))]

    @property
    def calls_in_flight(self) -> int:
        return len(self._unanswered)

    @property
    def unsent_calls(self) -> int:
        return len(self._unsent)

    @property
    def event_waiter_count(self) -> int:
        return len(self._event_waiters)

    def add_waiter(self) -> Waiter:
        """Add a waiter for an event."""
        waiter = Waiter()
        self.add_event_waiter(waiter)
        return waiter


def scripted_exchange(response_capacity: int = 100, max_unanswered: int = 10) -> ScriptedExchange:
    """Return an exchange with limits on the bytes of pending responses, and on the calls in flight."""
    return ScriptedExchange(ScriptedTransport(response_capacity, max_unanswered))


# --- calls ---


def test_responses_match_calls_in_order() -> None:
    exchange = scripted_exchange()
    calls = [exchange.queue_call(b"a"), exchange.queue_call(b"b")]
    assert exchange.send_queued() == [b"a", b"b"]
    assert exchange.woken == []
    assert [call.ready for call in calls] == [False, False]
    exchange.receive_responses(b"1", b"2")
    assert [(call.ready, call.response, call.error) for call in calls] == [
        (True, b"1", None),
        (True, b"2", None),
    ]
    assert exchange.woken == calls
    assert exchange.send_queued() == []


def test_sending_waits_while_response_buffer_is_full() -> None:
    """A request is not sent until the response buffer has space for its response."""
    exchange = scripted_exchange(response_capacity=10)
    for _ in range(3):  # the capacity is released after each round
        for cost in (6, 4, 1):
            exchange.queue_call(b"%d" % cost, cost)
        assert exchange.send_queued() == [b"6", b"4"]
        assert exchange.send_queued() == []
        exchange.receive_responses(b"")
        assert exchange.send_queued() == [b"1"]
        exchange.receive_responses(b"", b"")
    assert exchange.error is None


@pytest.mark.parametrize("others", [0, 1])
def test_call_with_huge_response_is_not_pipelined(others: int) -> None:
    exchange = scripted_exchange(response_capacity=10)
    exchange.queue_call(b"large", 1000)
    for _ in range(others):
        exchange.queue_call(b"small", 1)
    assert exchange.send_queued() == [b"large"]
    exchange.queue_call(b"later", 1)
    assert exchange.send_queued() == []
    exchange.receive_responses(b"")
    assert exchange.send_queued() == [b"small"] * others + [b"later"]


@pytest.mark.parametrize(
    ("calls", "sent_first", "sent_later"), [(1, [b"x"], [b"y"]), (3, [b"x", b"x"], [])], ids=["1", "3"]
)
def test_number_of_requests_in_flight_is_limited(
    calls: int, sent_first: list[bytes], sent_later: list[bytes]
) -> None:
    exchange = scripted_exchange(max_unanswered=0)
    for _ in range(calls):
        exchange.queue_call(b"x")
    assert exchange.send_queued() == []
    exchange.transport.max_unanswered = 2
    assert exchange.send_queued() == sent_first
    exchange.queue_call(b"y")
    assert exchange.send_queued() == sent_later


def test_nothing_is_pipelined_behind_a_slow_call() -> None:
    """A `deferred` call, which may have to wait for other nodes, holds back later calls."""
    exchange = scripted_exchange()
    exchange.queue_call(b"before")
    exchange.queue_call(b"later", deferred=True)
    exchange.queue_call(b"behind")
    assert exchange.send_queued() == [b"before", b"later"]
    exchange.receive_responses(b"")
    assert exchange.send_queued() == []
    exchange.receive_responses(b"")
    assert exchange.send_queued() == [b"behind"]


def test_one_way_request_completes_when_sent() -> None:
    exchange = scripted_exchange()
    one_way_call = exchange.queue_call(b"one way", cost=0)
    call = exchange.queue_call(b"call")
    assert exchange.send_queued() == [b"one way", b"call"]
    assert one_way_call.ready
    assert not call.ready
    assert exchange.woken == [one_way_call]
    exchange.receive_responses(b"1")
    assert (one_way_call.response, call.response) == (b"", b"1")


def test_partial_send_is_resumed() -> None:
    exchange = scripted_exchange()
    calls = [exchange.queue_call(b"a"), exchange.queue_call(b"b")]
    exchange.transport.max_batch = 1
    assert exchange.send_queued() == [b"a"]
    exchange.receive_responses(b"1")
    assert exchange.send_queued() == [b"b"]
    exchange.receive_responses(b"2")
    assert [call.response for call in calls] == [b"1", b"2"]


def test_flow_control_fails_calls_with_try_again() -> None:
    """A posted request has no caller that could retry it."""
    exchange = scripted_exchange()
    exchange.transport.flow_control_level = FLOW_CONTROL_TRY_AGAIN
    posted = exchange.queue_call(b"posted")
    posted.wanted = False
    calls = [exchange.queue_call(b"a"), exchange.queue_call(b"b")]
    assert exchange.send_queued() == []
    assert [type(call.error) for call in calls] == [TryAgain, TryAgain]
    assert exchange.woken == calls
    assert not posted.ready
    # corosync is synchronizing, so requests wait in the ring.
    exchange.transport.flow_control_level = FLOW_CONTROL_PAUSED
    assert exchange.send_queued() == [b"posted"]


def test_response_without_a_waiter_is_discarded() -> None:
    exchange = scripted_exchange()
    exchange.queue_call(b"posted", undo=lambda _: None).wanted = False
    call = exchange.queue_call(b"call")
    exchange.send()
    exchange.receive_responses(b"1", b"2")
    assert call.response == b"2"


def test_unexpected_response_closes_connection() -> None:
    exchange = scripted_exchange()
    exchange.receive_responses(b"1")
    assert isinstance(exchange.error, MessageError)
    assert exchange.error.field == "response"
    assert exchange.transport.hang_ups == 1


@pytest.mark.parametrize(("responses", "expected"), [([b"own", b"probe"], b"own"), ([b"probe"], b"")])
def test_optional_response_may_be_skipped(responses: list[bytes], expected: bytes) -> None:
    exchange = scripted_exchange()
    call = exchange.queue_call(b"optional")
    call.is_skipped_by = lambda response: response == b"probe"
    probe = exchange.queue_call(b"probe")
    exchange.send()
    exchange.receive_responses(*responses)
    assert (call.ready, call.response, probe.response) == (True, expected, b"probe")


@pytest.mark.parametrize(("is_cancelled", "sent"), [(False, [b"after 1", b"other"]), (True, [b"other"])])
def test_follow_up_goes_first_unless_cancelled(is_cancelled: bool, sent: list[bytes]) -> None:
    exchange = scripted_exchange()
    call = exchange.queue_call(b"first", deferred=True)
    call.follow_up = lambda response: PendingCall(b"after " + response, 1)
    exchange.queue_call(b"other")
    exchange.send()
    if is_cancelled:
        exchange.abandon(call)
    exchange.receive_responses(b"1")
    assert exchange.send_queued() == sent
    exchange.queue_call(b"pipelined")
    assert exchange.send_queued() == [b"pipelined"]


def test_fast_path_does_not_overtake_queue() -> None:
    exchange = scripted_exchange()
    exchange.queue_call(b"queued")
    assert not exchange.is_idle()
    assert not exchange.send_immediately(PendingCall(b"later", 1))
    assert exchange.transport.sent == []


def test_disabled_exchange_sends_nothing() -> None:
    """A forked child has released the transport, but inherits the queue."""
    exchange = scripted_exchange()
    exchange.disable(Library("forked"))
    exchange.send_immediately(PendingCall(b"direct", 1))
    exchange.queue_call(b"queued")
    exchange.send()
    assert exchange.transport.sent == []


SCRIPTS: Final = st.fixed_dictionaries(
    {
        "responses": st.lists(st.binary(max_size=1), max_size=3),
        "events": st.lists(st.binary(max_size=1), max_size=2),
        "flow_control_level": st.sampled_from(
            [FLOW_CONTROL_OFF, FLOW_CONTROL_TRY_AGAIN, FLOW_CONTROL_PAUSED]
        ),
        "max_batch": st.integers(0, 1),
        "max_unanswered": st.integers(1, 2),
        "failure": st.sampled_from([None, MessageError("broken"), OSError(errno.EIO, "broken")]),
        "truncation_error": st.sampled_from([None, MessageError("truncated")]),
    }
)
"""Scripts for the transport: what a server may already have done when sending a request returns."""


class SendOutcome(NamedTuple):
    """The observable state of an exchange and its only call."""

    call_is_ready: bool
    response: bytes
    call_error: type
    exchange_error: type
    waiter_is_ready: bool
    events: list[bytes]
    calls_in_flight: int
    sent: list[bytes]


@given(SCRIPTS, st.booleans())
def test_fast_path_for_sending_matches_the_slow_path(server: dict[str, Any], events_wanted: bool) -> None:
    """`send_immediately` must behave like `queue`, `send` and `receive`."""

    def outcome(fast_path: bool) -> SendOutcome:
        exchange = scripted_exchange()
        for name, value in server.items():
            assert hasattr(exchange.transport, name)
            setattr(exchange.transport, name, copy.copy(value))
        waiter = exchange.add_waiter() if events_wanted else None
        call = PendingCall(b"call", 1)
        if not (fast_path and exchange.send_immediately(call)):
            exchange.queue([call])
            exchange.send()
            exchange.receive()
        return SendOutcome(
            call_is_ready=call.ready,
            response=call.response,
            call_error=type(call.error),
            exchange_error=type(exchange.error),
            waiter_is_ready=waiter is not None and waiter.ready,
            events=exchange.take_all_events(),
            calls_in_flight=exchange.calls_in_flight,
            sent=exchange.transport.sent,
        )

    assert outcome(fast_path=True) == outcome(fast_path=False)


# --- calls that are cancelled ---


def test_request_cancelled_in_queue_is_never_sent() -> None:
    exchange = scripted_exchange()
    first = exchange.queue_call(b"a")
    second = exchange.queue_call(b"b", undo=lambda _: b"undo")
    third = exchange.queue_call(b"c")
    exchange.abandon(second)
    assert exchange.send_queued() == [b"a", b"c"]
    exchange.receive_responses(b"1", b"2")
    assert (first.response, second.response, third.response) == (b"1", b"", b"2")
    assert exchange.send_queued() == []


def test_response_to_cancelled_call_is_discarded() -> None:
    exchange = scripted_exchange()
    cancelled = exchange.queue_call(b"a")
    call = exchange.queue_call(b"b")
    exchange.send()
    exchange.abandon(cancelled)
    assert not cancelled.wanted
    exchange.queue_call(b"c")
    assert exchange.send_queued() == [b"c"]  # there is nothing to undo, so nothing waits
    exchange.receive_responses(b"1", b"2")
    assert call.response == b"2"


def undo_request(response: bytes) -> bytes:
    return b"undo " + response


def test_side_effects_of_cancelled_calls_are_reverted() -> None:
    """The requests that undo them are sent in reverse order, before any later call."""
    exchange = scripted_exchange()
    calls = [
        exchange.queue_call(b"a", undo=undo_request),
        exchange.queue_call(b"b", undo=undo_request),
        exchange.queue_call(b"c"),
    ]
    exchange.send()
    for call in calls[:2]:
        exchange.abandon(call)
    exchange.queue_call(b"d")
    assert exchange.send_queued() == []
    exchange.receive_responses(b"1")
    assert exchange.send_queued() == []
    exchange.receive_responses(b"2")
    assert exchange.send_queued() == [b"undo 2", b"undo 1", b"d"]
    exchange.receive_responses(b"3", b"", b"", b"4")
    assert exchange.send_queued() == []
    assert calls[2].response == b"3"
    assert exchange.error is None


def test_cancelled_call_is_reverted_even_if_answered() -> None:
    exchange = scripted_exchange()
    call = exchange.queue_call(b"a", undo=undo_request)
    other = exchange.queue_call(b"b", undo=undo_request)
    exchange.send()
    exchange.receive_responses(b"1", b"2")
    exchange.abandon(call)
    assert exchange.send_queued() == [b"undo 1"]
    exchange.transport.flow_control_level = FLOW_CONTROL_TRY_AGAIN
    # No caller could retry an undo request, so it must not be rejected.
    exchange.abandon(other)
    assert exchange.send_queued() == []
    exchange.transport.flow_control_level = FLOW_CONTROL_OFF
    assert exchange.send_queued() == [b"undo 2"]


def failing_undo(_: bytes) -> bytes:
    raise MessageError("unreadable")


@pytest.mark.parametrize("undo", [lambda _: None, failing_undo, None])
def test_cancelling_a_plain_call_sends_no_further_request(undo: Undo | None) -> None:
    """The `undo` function may be missing, return None or raise."""
    exchange = scripted_exchange()
    answered = exchange.queue_call(b"a", undo=undo)
    in_flight = exchange.queue_call(b"b", undo=undo)
    exchange.send()
    exchange.receive_responses(b"1")
    exchange.abandon(answered)
    exchange.abandon(in_flight)
    exchange.receive_responses(b"2")
    assert exchange.send_queued() == []
    assert exchange.error is None


def test_cancelling_a_call_that_failed_sends_nothing() -> None:
    """Cancelling a call that flow control has already rejected must not send an undo request."""
    exchange = scripted_exchange()
    exchange.transport.flow_control_level = FLOW_CONTROL_TRY_AGAIN
    call = exchange.queue_call(b"a", undo=undo_request)
    exchange.send()
    exchange.transport.flow_control_level = FLOW_CONTROL_OFF
    exchange.abandon(call)
    assert exchange.send_queued() == []


def test_nothing_is_sent_on_cancel_after_disconnect() -> None:
    """Cancelling an answered call normally queues a request that reverses its effect."""
    exchange = scripted_exchange()
    call = exchange.queue_call(b"a", undo=undo_request)
    exchange.send()
    exchange.receive_responses(b"1")
    exchange.fail(Library("gone"))
    exchange.abandon(call)
    assert exchange.unsent_calls == 0


def test_cancelling_a_call_takes_constant_time() -> None:
    comparisons = 0

    class CountingCall(PendingCall):
        __slots__ = ()
        __hash__ = object.__hash__

        def __eq__(self, other: object) -> bool:
            nonlocal comparisons
            comparisons += 1
            return self is other

    exchange = scripted_exchange()
    calls = [CountingCall(b"", 1) for _ in range(200)]
    for call in calls:
        exchange.queue([call])
    for call in reversed(calls):
        exchange.abandon(call)
    assert exchange.send_queued() == []
    assert comparisons == 0


# --- events ---


def test_ipc_event_wakes_all_waiting_tasks() -> None:
    """The event stays queued until a task takes it."""
    exchange = scripted_exchange()
    waiters = [exchange.add_waiter(), exchange.add_waiter()]
    exchange.receive_events(b"1", b"2")
    assert [waiter.ready for waiter in waiters] == [True, True]
    assert set(exchange.woken) == set(waiters)
    assert exchange.event_waiter_count == 0
    assert [exchange.take_event(), exchange.take_event()] == [b"1", b"2"]
    assert not exchange.events
    assert exchange.transport.notification_exchanges == 1


def test_unread_event_limit_is_8_mib() -> None:
    """Events may use exactly 8 MiB. One more byte closes the connection."""
    event = bytes(1024 * 1024 - EVENT_OVERHEAD)
    exchange = scripted_exchange()
    for _ in range(8):
        exchange.receive_events(event)
    assert exchange.error is None
    assert exchange.transport.hang_ups == 0

    exchange.take_event()
    exchange.receive_events(event + b"x")
    assert isinstance(exchange.error, QueueFull)
    assert exchange.transport.hang_ups == 1


def test_event_overflow_keeps_queued_events(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("votequorum_ipc.ipc.exchange.MAX_UNREAD_EVENT_BYTES", 2 * (10 + EVENT_OVERHEAD))
    exchange = scripted_exchange()
    for _ in range(3):  # consumed events no longer count toward the limit
        exchange.receive_events(b"x" * 10, b"y" * 10)
        assert exchange.error is None
        exchange.take_event()
        exchange.take_event()
    exchange.receive_events(b"x" * 10, b"y" * 10)
    assert exchange.error is None
    exchange.receive_events(b"")
    assert isinstance(exchange.error, QueueFull)
    assert exchange.take_all_events()[:2] == [b"x" * 10, b"y" * 10]
    assert exchange.transport.hang_ups == 1


# --- connection failures ---


@pytest.mark.parametrize("failure", [Library("gone"), MessageError("wrong")])
def test_broken_connection_fails_all_pending_calls(
    failure: CsError,
) -> None:
    """Events that arrived before the failure are kept too."""
    exchange = scripted_exchange()
    exchange.transport.failure = failure
    unanswered = exchange.queue_call(b"")
    exchange.send()
    unsent = exchange.queue_call(b"", deferred=True)
    waiter = exchange.add_waiter()
    exchange.receive_events(b"one", b"two")
    assert exchange.error is failure
    assert [str(call.error) for call in (unanswered, unsent)] == [str(failure)] * 2
    assert unanswered.error is not unsent.error
    assert exchange.transport.failures_raised == 2
    assert exchange.transport.hang_ups == 1
    assert [exchange.take_event(), exchange.take_event()] == [b"one", b"two"]
    assert set(exchange.woken) == {unanswered, unsent, waiter}
    assert exchange.calls_in_flight == 0
    assert exchange.event_waiter_count == 0
    assert exchange.send_queued() == []
    exchange.receive()
    assert exchange.transport.failures_raised == 2


def test_connection_error_wakes_all_event_waiters() -> None:
    exchange = scripted_exchange()
    waiters = [exchange.add_waiter(), exchange.add_waiter()]
    exchange.fail(Library("gone"))
    assert [waiter.ready for waiter in waiters] == [True] * 2
    assert set(exchange.woken) == set(waiters)


def test_oserror_becomes_library_error() -> None:
    exchange = scripted_exchange()
    call = exchange.queue_call(b"a")
    exchange.send()
    exchange.transport.failure = OSError(errno.EIO, "Input/output error")
    exchange.receive()
    assert isinstance(call.error, Library)
    assert "Input/output error; reconnect" in str(call.error)


def test_keyboard_interrupt_closes_connection() -> None:
    exchange = scripted_exchange()
    call = exchange.queue_call(b"a")
    exchange.send()
    exchange.transport.failure = KeyboardInterrupt()
    with pytest.raises(KeyboardInterrupt):
        exchange.receive()
    assert "KeyboardInterrupt was raised while a message was being sent or received" in str(call.error)
    assert exchange.transport.failures_raised == 1
    assert exchange.transport.hang_ups == 1


def test_signal_handler_cannot_reenter_transport() -> None:
    def send_from_handler() -> None:
        with pytest.raises(Busy):
            exchange.send()

    exchange = scripted_exchange()
    exchange.queue_call(b"a")
    exchange.transport.exchange_notifications = send_from_handler
    exchange.receive()
    assert exchange.transport.sent == []
    assert exchange.send_queued() == [b"a"]


# --- the lengths of the shared files ---


START_TIME: Final = 0.5
MICROSECOND: Final = 1e-6


@pytest.fixture
def set_clock(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """A function that sets the time. The clock starts at `START_TIME`."""
    now = START_TIME
    monkeypatch.setattr(time, "perf_counter", lambda: now)

    def set_time(seconds: float) -> None:
        nonlocal now
        now = seconds

    return set_time


def test_shm_truncation_check_is_rate_limited(
    set_clock: Callable[[float], None],
) -> None:
    """The sizes of the shared files are checked at most once every 200 microseconds."""
    exchange = scripted_exchange()
    exchange.receive()
    assert exchange.transport.length_checks == 1
    set_clock(START_TIME + 199 * MICROSECOND)
    exchange.queue_call(b"a")
    assert exchange.send_queued() == [b"a"]
    assert exchange.transport.length_checks == 1
    set_clock(exchange._check_lengths_at)
    exchange.receive()
    assert exchange.transport.length_checks == 2
    set_clock(START_TIME + 401 * MICROSECOND)
    exchange.receive()
    assert exchange.transport.length_checks == 3


@pytest.mark.parametrize(
    "truncation_error",
    [MessageError("truncated", field="header"), OSError(errno.EBADF, "Bad file descriptor")],
)
def test_truncated_shm_file_closes_connection(truncation_error: CsError | OSError) -> None:
    """The truncated file is not accessed."""
    exchange = scripted_exchange()
    call = exchange.queue_call(b"a")
    exchange.transport.truncation_error = truncation_error
    exchange.transport.events = [b"not touched"]
    exchange.receive()
    assert exchange.transport.events == [b"not touched"]
    assert isinstance(call.error, MessageError if isinstance(truncation_error, MessageError) else Library)
    assert exchange.transport.hang_ups == 1


def test_alarm_is_not_taken_for_truncation() -> None:
    """A signal handler may raise `TimeoutError`, which is an `OSError`."""
    exchange = scripted_exchange()
    exchange.transport.truncation_error = TimeoutError()
    with pytest.raises(TimeoutError):
        exchange.receive()
