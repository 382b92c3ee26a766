"""A signal handler may interrupt, call or close a blocking handle or watcher at any point.

tests/ipc/test_signals.py explains the method, and tests the effects on the connection.
"""

from __future__ import annotations

import contextlib
import contextvars
import itertools
import select
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.waiting import DEADLINE, eventually
from tests.ipc.programs import in_child
from tests.ipc.signals import is_interrupted, signal_at, signal_while_waiting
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
from votequorum_ipc.blocking import Cfg, Cpg, Votequorum, watch_quorum
from votequorum_ipc.testing import simulated_cluster_in_process

pytestmark = pytest.mark.sweep

UNKNOWN = 99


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
