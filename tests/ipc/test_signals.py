"""A signal handler that raises, as on Ctrl-C, may abort a blocking call anywhere without harming other calls.

Python runs signal handlers when a Python function starts and when a C function returns. A profile function is
called at the same points. Ours raises at the first point, then at the second, and so on until the call
completes.
"""

from __future__ import annotations

import contextlib
import contextvars
import gc
import itertools
import select
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from harness.waiting import DEADLINE, eventually
from tests.ipc.programs import in_child
from tests.ipc.signals import Raised, signal_at, signal_while_waiting
from tests.support import assert_no_leaks
from votequorum_ipc import (
    BadHandle,
    Busy,
    DispatchFlags,
    Library,
    NodelistNotification,
    NotExist,
    QuorumNotification,
    QuorumState,
    Timeout,
    TrackFlags,
)
from votequorum_ipc._runtime import blocking_backend
from votequorum_ipc._runtime.blocking_backend import run_blocking
from votequorum_ipc.blocking import Cfg, Cpg, Votequorum, watch_quorum
from votequorum_ipc.ipc import lifetime, wait_for_any
from votequorum_ipc.testing import simulated_cluster_in_process

UNKNOWN = 99


def is_interrupted(call: Callable[[], object], place: int) -> bool:
    """Return whether the call was interrupted at the given point."""
    try:
        with signal_at(place):
            call()
    except Raised:
        return True
    return False


# Between two steps, only the garbage collector can close a socket.
@pytest.mark.filterwarnings("ignore:unclosed")
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_interrupted_connect_propagates_exception(any_daemon) -> None:
    before = {*lifetime._open}
    for place in itertools.count(1, 3):
        handles: list[Votequorum] = []
        was_raised = is_interrupted(lambda made=handles: made.append(Votequorum.initialize()), place)
        for handle in handles:
            handle.finalize()
        if not was_raised:
            break
    assert place > 50
    gc.collect()  # while its warnings are ignored
    assert lifetime._open == before


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("timeout", [None, DEADLINE])
def test_interrupt_leaves_no_stale_response(any_daemon, timeout: float | None) -> None:
    with Votequorum.initialize() as other:
        for place in itertools.count(1):
            with Votequorum.initialize() as vq:
                was_raised = is_interrupted(lambda: vq.getinfo(timeout=timeout), place)
                # A half-sent message must not stall corosync.
                assert other.getinfo(timeout=DEADLINE).node_id
                with pytest.raises((NotExist, Library)):
                    vq.getinfo(UNKNOWN, timeout=DEADLINE)
            if not was_raised:
                break
    assert place > 30


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_interrupted_wait_consumes_no_event(any_daemon, blocking_clock) -> None:
    poll_until = blocking_backend._poll_until

    def expire_then_poll(*arguments):
        blocking_clock.jump(2 * DEADLINE)
        poll_until(*arguments)

    for place in itertools.count(1):
        with Votequorum.initialize() as vq:
            try:
                with mock.patch.object(blocking_backend, "_poll_until", expire_then_poll):
                    was_raised = is_interrupted(lambda: vq.next_event(timeout=DEADLINE), place)
            except Timeout:
                was_raised = False
            with contextlib.suppress(Library):
                vq.trackstart(7, TrackFlags.CURRENT)
                assert isinstance(vq.next_event(timeout=DEADLINE), NodelistNotification)
        if not was_raised:
            break
    assert place > 20


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.slow
def test_watcher_recovers_after_interrupt() -> None:
    # An interrupt can leave a timeout scope in the context. The watcher must tolerate that, but later tests
    # must not inherit the scope, because their requests would wait differently.
    context = contextvars.copy_context()
    with (
        simulated_cluster_in_process(nodes=3) as cluster,
        watch_quorum(cluster.address(1), patience=DEADLINE) as watcher,
    ):
        watcher.current()
        for place in itertools.count(1, 21):  # odd and even in turn
            if place % 2:
                cluster.partition({1}, {2, 3})
            else:
                cluster.heal()
            was_raised = context.run(is_interrupted, watcher.current, place)
            view = context.run(watcher.current)
            if isinstance(view.error, Library):
                # The exception closed the connection. The watcher reports UNKNOWN once, then reconnects.
                view = context.run(watcher.current)
            assert view.state is (QuorumState.NOT_QUORATE if place % 2 else QuorumState.QUORATE)
            if not was_raised:
                break
    assert place > 300


def test_reentrant_call_completes_or_raises_busy(any_daemon):
    """A signal handler calls the handle at every point of another call."""

    def handler():
        with pytest.raises((NotExist, Busy)) as raised:
            vq.getinfo(UNKNOWN, timeout=DEADLINE)
        outcomes.append(raised.type)

    outcomes = []
    with Votequorum.initialize() as vq:
        for place in range(1, 300):
            with signal_at(place, handler):
                assert vq.getinfo(timeout=DEADLINE).node_id == 1
    assert {*outcomes} == {NotExist, Busy}


@pytest.mark.extended
@pytest.mark.parametrize(("client", "call"), [(Votequorum, "getinfo"), (Cpg, "local_get")])
def test_signal_handler_can_finalize_at_any_point(any_daemon, client, call):
    with assert_no_leaks():
        for place in itertools.count(1, 2):
            handled = []
            with client.initialize() as handle:
                with (
                    contextlib.suppress(BadHandle),
                    signal_at(place, lambda: handled.append(handle.finalize())),  # noqa: B023
                ):
                    getattr(handle, call)(timeout=DEADLINE)
                if not handled:
                    break
                assert "closed" in repr(handle)
    assert place > 30


def test_finalize_in_signal_handler_prevents_callbacks(any_shm_daemon):
    """If a handler finalizes the handle while `dispatch` is taking an event, `dispatch` just returns."""

    def handler():
        vq.finalize()
        was_postponed.append("closed" not in repr(vq))

    def callback(_):
        # The handler of an interrupted call finishes the job as soon as that call releases the lock.
        assert was_postponed != [True]

    postponed_count = 0
    for place in itertools.count(1, 3):
        was_postponed = []
        with Votequorum.initialize(nodelist_notify=callback) as vq:
            vq.trackstart()
            eventually(lambda: vq._handle.connection.queued_events() == 2)
            try:
                with signal_at(place, handler):
                    vq.dispatch(DispatchFlags.ONE)
            except BadHandle:
                assert was_postponed == [False]
        if not was_postponed:
            break
        postponed_count += was_postponed[0]
    assert postponed_count > 5


@pytest.mark.parametrize("client", [Votequorum, Cpg])
def test_finalize_in_signal_handler_stops_dispatch(any_daemon, client):
    states = []
    with (
        assert_no_leaks(),
        client.initialize() as handle,
        signal_while_waiting(handle, lambda: states.append(handle.finalize())),
    ):
        handle.dispatch(timeout=DEADLINE)
    assert states == [None]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("method", ["next_event", "next_event_nowait", "events", "dispatch"])
def test_interrupt_does_not_lose_queued_event(any_shm_daemon, method):
    """Only `dispatch` may lose the event, at a single point after it has taken the event from the queue."""
    events, lost = [], 0
    with Votequorum.initialize(nodelist_notify=events.append) as vq:
        take = {
            "next_event": lambda: events.append(vq.next_event(timeout=DEADLINE)),
            "next_event_nowait": lambda: events.append(vq.next_event_nowait()),
            "events": lambda: events.append(next(vq.events())),
            "dispatch": lambda: vq.dispatch(DispatchFlags.ONE),
        }[method]
        for place in itertools.count(1):
            events.clear()
            vq.trackstart(flags=TrackFlags.CURRENT)
            eventually(lambda: vq._handle.connection.queued_events() == 2)
            was_raised = is_interrupted(take, place)
            events.extend(iter(vq.next_event_nowait, None))
            if [type(event) for event in events] != [NodelistNotification, QuorumNotification]:
                assert [type(event) for event in events] == [QuorumNotification]
                lost += 1
            if not was_raised:
                break
    assert place > 20
    assert lost <= (1 if method == "dispatch" else 0)


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_other_threads_do_not_hang_after_interrupt(any_daemon):
    with ThreadPoolExecutor(2) as pool:
        for place in itertools.count(1):
            with Votequorum.initialize() as vq:
                waiting = pool.submit(vq.next_event, timeout=DEADLINE)
                eventually(lambda: vq._lock.sleepers)
                was_raised = is_interrupted(lambda: vq.getinfo(timeout=DEADLINE), place)
                error = pool.submit(vq.trackstart, timeout=DEADLINE).exception()
                if error is None:
                    assert isinstance(waiting.result(), NodelistNotification)
                else:
                    assert (type(error), type(waiting.exception())) == (Library, Library)
            if not was_raised:
                break
    assert place > 30


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("method", ["next_event", "dispatch"])
def test_select_sees_pending_event_after_interrupt(any_shm_daemon, method):
    """Wherever taking the last event is interrupted, a `select` loop doesn't miss it."""
    with Votequorum.initialize() as vq:
        take = {"next_event": vq.next_event, "dispatch": lambda: vq.dispatch(DispatchFlags.ONE)}[method]
        for place in itertools.count(1):
            vq.trackstart(flags=TrackFlags.CURRENT)
            eventually(lambda: vq._handle.connection.queued_events() == 2)
            vq.getinfo()  # the notification bytes have been consumed too
            vq.next_event()
            vq.fileno()
            was_raised = is_interrupted(take, place)
            is_readable = bool(select.select([vq], [], [], 0)[0])
            if vq.next_event_nowait() is not None:
                assert is_readable
            if not was_raised:
                break
    assert place > 15


@pytest.mark.extended
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited", "ignore:unclosed")
@pytest.mark.parametrize("client", [Votequorum, Cfg])
def test_interrupted_close_can_be_repeated(any_daemon, client):
    for place in itertools.count(1):
        handle = client.initialize()
        was_raised = is_interrupted(handle.close, place)
        handle.close()
        with pytest.raises(BadHandle):
            handle.next_event_nowait()
        assert "closed" in repr(handle)
        eventually(lambda: not any_daemon.connections())
        if not was_raised:
            break
    assert place > 30


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited", "ignore:unclosed")
def test_interrupted_wait_leaks_nothing(any_shm_daemon):
    """This is how a watcher waits between two queries."""
    with assert_no_leaks():

        def wait():
            run_blocking(wait_for_any([vq._handle.connection], 0.001), None, vq._lock)

        for place in itertools.count(1):
            with Votequorum.initialize() as vq:
                if not is_interrupted(wait, place):
                    break
    assert place > 30


@pytest.mark.extended
def test_forking_during_a_call_is_safe(any_shm_daemon):
    """While another thread is in a call, the child gets `BadHandle`, and the parent gets its result."""

    def fork():
        nonlocal forks
        forks += 1
        pool.submit(in_child, use_watcher, save_coverage=False).result()

    def use_watcher():
        with pytest.raises(BadHandle, match="fork"):
            watcher.current(timeout=DEADLINE)
        watcher.close()

    forks = 0
    with ThreadPoolExecutor(1) as pool, watch_quorum(patience=DEADLINE) as watcher:
        watcher.current()
        for place in itertools.count(1, 47):
            before = forks
            with signal_at(place, fork):
                assert watcher.current().state is QuorumState.QUORATE
            if forks == before:
                break
    assert forks > 3


@pytest.mark.extended
@pytest.mark.parametrize("method", ["getinfo", "dispatch", "close"])
def test_timeout_at_any_point_loses_no_events(any_shm_daemon, blocking_clock, method):
    """The clock jumps past the deadline at each point in turn."""

    def jump():
        blocking_clock.jump(2 * DEADLINE)

    arguments = [DispatchFlags.ALL] if method == "dispatch" else []
    with assert_no_leaks():
        for place in itertools.count(1):
            events = []
            with Votequorum.initialize(nodelist_notify=events.append, quorum_notify=events.append) as vq:
                vq.trackstart()
                eventually(lambda: vq._handle.connection.queued_events() == 2)
                before = blocking_clock.offset
                with contextlib.suppress(Timeout), signal_at(place, jump):
                    getattr(vq, method)(*arguments, timeout=DEADLINE)
                if method == "close":
                    assert "closed" in repr(vq)
                else:
                    with pytest.raises(NotExist):
                        vq.getinfo(UNKNOWN)
                    assert len(events) == 2 or select.select([vq], [], [], 0)[0]
                    vq.dispatch(DispatchFlags.ALL)
                    assert [type(event) for event in events] == [NodelistNotification, QuorumNotification]
            if blocking_clock.offset == before:
                break
    assert place > 30
