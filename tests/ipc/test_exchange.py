"""Unit tests for `Exchange`: the order of requests, who receives what, and what happens on failure."""

from __future__ import annotations

import copy
import errno
import socket
import time
from collections.abc import Callable, Sequence
from typing import Any, Final, Literal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from votequorum_ipc import CsError, Library, MessageError, QueueFull, TryAgain
from votequorum_ipc.ipc import exchange
from votequorum_ipc.ipc.exchange import Exchange, PendingCall, Undo, Waiter

OVERHEAD: Final = 48
"""The memory that an event uses in addition to its content, in bytes."""


class ScriptedTransport:
    """A transport that delivers what it is given, and records what is sent."""

    name: Literal["shm"] = "shm"

    def __init__(self, room: int = 100, places: int = 10) -> None:
        self.response_capacity, self.max_unanswered = room, places
        self.sent: list[bytes] = []
        self.takes = 1000
        self.level = 0
        self.responses: list[bytes] = []
        self.events: list[bytes] = []
        self.failure: Exception | BaseException | None = None
        """Raised when there is no event to deliver."""
        self.cut: CsError | OSError | None = None
        self.failures = self.hung_up = self.checked = self.settled = self.one_way = 0

    @property
    def event_socket(self) -> socket.socket:
        raise AssertionError("this transport cannot wait")

    def check_lengths(self) -> None:
        self.checked += 1
        if self.cut is not None:
            raise self.cut

    def cost(self, response_size: int) -> int:
        return response_size

    def flow_control(self) -> int:
        return self.level

    def send(self, messages: Sequence[bytes]) -> int:
        taken = messages[: self.takes]
        self.sent += taken
        return len(taken)

    def expect_no_answer(self) -> None:
        self.one_way += 1

    def receive(self) -> bytes | None:
        return self.responses.pop(0) if self.responses else None

    def receive_event(self) -> bytes | None:
        if self.events:
            return self.events.pop(0)
        if self.failure is not None:
            self.failures += 1
            raise self.failure
        return None

    def is_idle(self) -> bool:
        return not (self.responses or self.events or self.failure)

    def exchange_notifications(self) -> None:
        self.settled += 1

    def needs_polling(self) -> bool:
        return False

    def hang_up(self) -> None:
        self.hung_up += 1

    def close(self, **_: Any) -> None: ...

    def close_copy(self) -> None: ...


class Subject(Exchange):
    """An exchange over a scripted transport, and the waiters that it woke."""

    def __init__(self, transport: ScriptedTransport) -> None:
        self.woken: list[Waiter] = []
        self.wire = transport
        super().__init__(transport, self.woken.append)

    def call(
        self, text: bytes, cost: int = 1, deferred: bool = False, undo: Undo | None = None
    ) -> PendingCall:
        """Queue a call."""
        call = PendingCall(text, cost, deferred, undo)
        self.queue([call])
        return call

    def sends(self) -> list[bytes]:
        """The messages that are sent now."""
        before = len(self.wire.sent)
        self.send()
        return self.wire.sent[before:]

    def answers(self, *responses: bytes) -> None:
        """Let responses arrive."""
        self.wire.responses += responses
        self.receive()

    def reports(self, *events: bytes) -> None:
        """Let events arrive."""
        self.wire.events += events
        self.receive()

    def take_event(self):
        event = self.events.peek()
        self.events.remove_oldest()
        return event

    def take_all(self):
        return [self.take_event() for _ in range(len(self.events))]

    def waits(self) -> Waiter:
        """Add a waiter for an event."""
        waiter = Waiter()
        self.add_event_waiter(waiter)
        return waiter


def subject(room: int = 100, places: int = 10) -> Subject:
    """Return an exchange with capacity for `room` bytes of responses, and for `places` calls in flight."""
    return Subject(ScriptedTransport(room, places))


# --- calls ---


def test_responses_match_calls_in_order() -> None:
    it = subject()
    calls = [it.call(b"a"), it.call(b"b")]
    assert it.sends() == [b"a", b"b"]
    assert (it.woken, [call.ready for call in calls]) == ([], [False, False])
    it.answers(b"1", b"2")
    assert [(call.ready, call.response, call.error) for call in calls] == [
        (True, b"1", None),
        (True, b"2", None),
    ]
    assert it.woken == calls
    assert it.sends() == []


def test_sending_waits_while_response_buffer_is_full() -> None:
    """A request is not sent until the response buffer has space for its response."""
    it = subject(room=10)
    for _ in range(3):  # the capacity is released after each round
        for cost in (6, 4, 1):
            it.call(b"%d" % cost, cost)
        assert it.sends() == [b"6", b"4"]
        assert it.sends() == []
        it.answers(b"")
        assert it.sends() == [b"1"]
        it.answers(b"", b"")
    assert it.error is None


@pytest.mark.parametrize("others", [0, 1])
def test_call_with_huge_response_is_not_pipelined(others: int) -> None:
    it = subject(room=10)
    it.call(b"large", 1000)
    for _ in range(others):
        it.call(b"small", 1)
    assert it.sends() == [b"large"]
    it.call(b"later", 1)
    assert it.sends() == []
    it.answers(b"")
    assert it.sends() == [b"small"] * others + [b"later"]


@pytest.mark.parametrize("calls", [1, 3])
def test_number_of_requests_in_flight_is_limited(calls: int) -> None:
    it = subject(places=0)
    for _ in range(calls):
        it.call(b"x")
    assert it.sends() == []
    it.wire.max_unanswered = 2
    assert it.sends() == [b"x"] * min(calls, 2)
    it.call(b"y")
    assert it.sends() == ([b"y"] if calls == 1 else [])


def test_nothing_is_pipelined_behind_a_slow_call() -> None:
    """A `deferred` call, which may have to wait for other nodes, holds back later calls."""
    it = subject()
    it.call(b"before")
    it.call(b"later", deferred=True)
    it.call(b"behind")
    assert it.sends() == [b"before", b"later"]
    it.answers(b"")
    assert it.sends() == []
    it.answers(b"")
    assert it.sends() == [b"behind"]


def test_one_way_request_completes_when_sent() -> None:
    it = subject()
    one_way, call = it.call(b"one way", cost=0), it.call(b"call")
    assert it.sends() == [b"one way", b"call"]
    assert (one_way.ready, call.ready, it.wire.one_way, it.woken) == (True, False, 1, [one_way])
    it.answers(b"1")
    assert (one_way.response, call.response) == (b"", b"1")


def test_partial_send_is_resumed() -> None:
    it = subject()
    calls = [it.call(b"a"), it.call(b"b")]
    it.wire.takes = 1
    assert it.sends() == [b"a"]
    it.answers(b"1")
    assert it.sends() == [b"b"]
    it.answers(b"2")
    assert [call.response for call in calls] == [b"1", b"2"]


def test_flow_control_fails_calls_with_try_again() -> None:
    """A posted request has no caller that could retry it."""
    it = subject()
    it.wire.level = 1
    posted = it.call(b"posted")
    posted.wanted = False
    calls = [it.call(b"a"), it.call(b"b")]
    assert it.sends() == []
    assert [type(call.error) for call in calls] == [TryAgain, TryAgain]
    assert (it.woken, posted.ready) == (calls, False)
    it.wire.level = 2  # corosync is synchronizing, so requests wait in the ring
    assert it.sends() == [b"posted"]


def test_response_without_a_waiter_is_discarded() -> None:
    it = subject()
    it.call(b"posted", undo=lambda _: None).wanted = False
    call = it.call(b"call")
    it.send()
    it.answers(b"1", b"2")
    assert call.response == b"2"


def test_unexpected_response_closes_connection() -> None:
    it = subject()
    it.answers(b"1")
    assert isinstance(it.error, MessageError)
    assert (it.error.field, it.wire.hung_up) == ("response", 1)


SERVERS: Final = st.fixed_dictionaries(
    {
        "responses": st.lists(st.binary(max_size=1), max_size=3),
        "events": st.lists(st.binary(max_size=1), max_size=2),
        "level": st.integers(0, 2),
        "takes": st.integers(0, 1),
        "max_unanswered": st.integers(1, 2),
        "failure": st.sampled_from([None, MessageError("broken"), OSError(errno.EIO, "broken")]),
        "cut": st.sampled_from([None, MessageError("cut")]),
    }
)
"""The things that a server may already have done by the time that sending a request returns."""


@given(SERVERS, st.booleans())
def test_fast_path_for_sending_matches_the_slow_path(server: dict[str, Any], events_wanted: bool) -> None:
    """`send_immediately` must behave like `queue`, `send` and `receive`."""

    def outcome(short: bool) -> tuple[Any, ...]:
        it = subject()
        vars(it.wire).update({name: copy.copy(value) for name, value in server.items()})
        waiter = it.waits() if events_wanted else None
        call = PendingCall(b"call", 1)
        if not (short and it.send_immediately(call)):
            it.queue([call])
            it.send()
            it.receive()
        errors = [type(each) for each in (call.error, it.error)]
        told = waiter and waiter.ready
        return call.ready, call.response, errors, told, it.take_all(), len(it._unanswered), it.wire.sent

    assert outcome(short=True) == outcome(short=False)


# --- calls that are cancelled ---


def test_request_cancelled_in_queue_is_never_sent() -> None:
    it = subject()
    first, second, third = it.call(b"a"), it.call(b"b", undo=lambda _: b"undo"), it.call(b"c")
    it.abandon(second)
    assert it.sends() == [b"a", b"c"]
    it.answers(b"1", b"2")
    assert (first.response, second.response, third.response) == (b"1", b"", b"2")
    assert it.sends() == []


def test_response_to_cancelled_call_is_discarded() -> None:
    it = subject()
    cancelled, call = it.call(b"a"), it.call(b"b")
    it.send()
    it.abandon(cancelled)
    assert not cancelled.wanted
    it.call(b"c")
    assert it.sends() == [b"c"]  # there is nothing to undo, so nothing waits
    it.answers(b"1", b"2")
    assert call.response == b"2"


def undoing(answer: bytes) -> bytes:
    return b"undo " + answer


def test_side_effects_of_cancelled_calls_are_reverted() -> None:
    """The requests that undo them are sent in reverse order, before any later call."""
    it = subject()
    calls = [it.call(b"a", undo=undoing), it.call(b"b", undo=undoing), it.call(b"c")]
    it.send()
    for call in calls[:2]:
        it.abandon(call)
    it.call(b"d")
    assert it.sends() == []
    it.answers(b"1")
    assert it.sends() == []
    it.answers(b"2")
    assert it.sends() == [b"undo 2", b"undo 1", b"d"]
    it.answers(b"3", b"", b"", b"4")
    assert it.sends() == []
    assert (calls[2].response, it.error) == (b"3", None)


def test_cancelled_call_is_reverted_even_if_answered() -> None:
    it = subject()
    call, other = it.call(b"a", undo=undoing), it.call(b"b", undo=undoing)
    it.send()
    it.answers(b"1", b"2")
    it.abandon(call)
    assert it.sends() == [b"undo 1"]
    it.wire.level = 1  # no caller could retry an undo request, so it must not be rejected
    it.abandon(other)
    assert it.sends() == []
    it.wire.level = 0
    assert it.sends() == [b"undo 2"]


def failing(_: bytes) -> bytes:
    raise MessageError("unreadable")


@pytest.mark.parametrize("undo", [lambda _: None, failing, None])
def test_cancelling_a_plain_call_sends_no_further_request(undo: Undo | None) -> None:
    """The `undo` function may be missing, return None or raise."""
    it = subject()
    answered, under_way = it.call(b"a", undo=undo), it.call(b"b", undo=undo)
    it.send()
    it.answers(b"1")
    it.abandon(answered)
    it.abandon(under_way)
    it.answers(b"2")
    assert (it.sends(), it.error) == ([], None)


def test_cancelling_a_call_that_failed_sends_nothing() -> None:
    """Cancelling a call that flow control has already rejected must not send an undo request."""
    it = subject()
    it.wire.level = 1
    call = it.call(b"a", undo=undoing)
    it.send()
    it.wire.level = 0
    it.abandon(call)
    assert it.sends() == []


def test_nothing_is_sent_on_cancel_after_disconnect() -> None:
    """Cancelling an answered call normally queues a request that reverses its effect."""
    it = subject()
    call = it.call(b"a", undo=undoing)
    it.send()
    it.answers(b"1")
    it.fail(Library("gone"))
    it.abandon(call)
    assert not it._unsent


def test_cancelling_a_call_takes_constant_time() -> None:
    looks = 0

    class Counted(PendingCall):
        __slots__ = ()
        __hash__ = object.__hash__

        def __eq__(self, other: object) -> bool:
            nonlocal looks
            looks += 1
            return self is other

    it = subject()
    calls = [Counted(b"", 1) for _ in range(200)]
    for call in calls:
        it.queue([call])
    for call in reversed(calls):
        it.abandon(call)
    assert (it.sends(), looks) == ([], 0)


# --- events ---


def test_ipc_event_wakes_all_waiting_tasks() -> None:
    """The event stays queued until a task takes it."""
    it = subject()
    waiters = [it.waits(), it.waits()]
    it.reports(b"1", b"2")
    assert [waiter.ready for waiter in waiters] == [True, True]
    assert ({*it.woken}, it._event_waiters) == ({*waiters}, {})
    assert [it.take_event(), it.take_event()] == [b"1", b"2"]
    assert not it.events
    assert it.wire.settled == 1


def test_unread_event_limit_is_8_mib() -> None:
    """Events may use exactly 8 MiB. One more byte closes the connection."""
    event = bytes(1024 * 1024 - OVERHEAD)
    it = subject()
    for _ in range(8):
        it.reports(event)
    assert (it.error, it.wire.hung_up) == (None, 0)

    it.take_event()
    it.reports(event + b"x")
    assert isinstance(it.error, QueueFull)
    assert it.wire.hung_up == 1


def test_event_overflow_keeps_queued_events(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(exchange, "MAX_UNREAD_EVENT_BYTES", 2 * (10 + OVERHEAD))
    it = subject()
    for _ in range(3):  # consumed events no longer count toward the limit
        it.reports(b"x" * 10, b"y" * 10)
        assert it.error is None
        it.take_event()
        it.take_event()
    it.reports(b"x" * 10, b"y" * 10)
    assert it.error is None
    it.reports(b"")
    assert isinstance(it.error, QueueFull)
    assert (it.take_all()[:2], it.wire.hung_up) == ([b"x" * 10, b"y" * 10], 1)


# --- the end ---


@pytest.mark.parametrize("failure", [Library("gone"), MessageError("wrong")])
def test_broken_connection_fails_all_pending_calls(
    failure: CsError,
) -> None:
    """Events that arrived before the failure are kept too."""
    it = subject()
    it.wire.failure = failure
    unanswered = it.call(b"")
    it.send()
    unsent, waiter = it.call(b"", deferred=True), it.waits()
    it.reports(b"one", b"two")
    assert it.error is failure
    assert [str(call.error) for call in (unanswered, unsent)] == [str(failure)] * 2
    assert unanswered.error is not unsent.error
    assert (it.wire.failures, it.wire.hung_up) == (2, 1)
    assert [it.take_event(), it.take_event()] == [b"one", b"two"]
    assert {*it.woken} == {unanswered, unsent, waiter}
    assert (it._unanswered, it._event_waiters, it.sends()) == (type(it._unanswered)(), {}, [])
    it.receive()
    assert it.wire.failures == 2


def test_connection_error_wakes_all_event_waiters() -> None:
    it = subject()
    waiters = [it.waits(), it.waits()]
    it.fail(Library("gone"))
    assert [waiter.ready for waiter in waiters] == [True] * 2
    assert {*it.woken} == {*waiters}


def test_oserror_becomes_library_error() -> None:
    it = subject()
    call = it.call(b"a")
    it.send()
    it.wire.failure = OSError(5, "Input/output error")
    it.answers()
    assert isinstance(call.error, Library)
    assert "Input/output error; reconnect" in str(call.error)


def test_keyboard_interrupt_closes_connection() -> None:
    it = subject()
    call = it.call(b"a")
    it.send()
    it.wire.failure = KeyboardInterrupt()
    with pytest.raises(KeyboardInterrupt):
        it.receive()
    assert "KeyboardInterrupt was raised while a message was being sent or received" in str(call.error)
    assert (it.wire.failures, it.wire.hung_up) == (1, 1)


# --- the lengths of the shared files ---


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """A function that sets the time. The clock starts at 0.5 seconds."""
    now = 0.5
    monkeypatch.setattr(time, "perf_counter", lambda: now)

    def set_(seconds: float) -> None:
        nonlocal now
        now = seconds

    return set_


def test_shm_truncation_check_is_rate_limited(
    clock: Callable[[float], None],
) -> None:
    """The sizes of the shared files are checked at most once every 200 microseconds."""
    it = subject()
    it.receive()
    assert it.wire.checked == 1
    clock(0.5 + 199e-6)
    it.call(b"a")
    assert it.sends() == [b"a"]
    assert it.wire.checked == 1
    clock(it._check_lengths_at)
    it.receive()
    assert it.wire.checked == 2
    clock(0.5 + 401e-6)
    it.receive()
    assert it.wire.checked == 3


@pytest.mark.parametrize("cut", [MessageError("cut", field="header"), OSError(9, "Bad file descriptor")])
def test_truncated_shm_file_closes_connection(cut: CsError | OSError) -> None:
    """The truncated file is not accessed."""
    it = subject()
    call = it.call(b"a")
    it.wire.cut = cut
    it.wire.events = [b"not touched"]
    it.receive()
    assert it.wire.events == [b"not touched"]
    assert isinstance(call.error, MessageError if isinstance(cut, MessageError) else Library)
    assert it.wire.hung_up == 1
