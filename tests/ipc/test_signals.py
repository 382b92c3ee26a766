"""A signal handler that raises, as on Ctrl-C, may abort a blocking call anywhere without harming other calls.

Python runs signal handlers when a Python function starts and when a C function returns. A profile function is
called at the same points. Ours raises at the first point, then at the second, and so on until the call
completes.
"""

from __future__ import annotations

import contextlib
import gc
import itertools
import select
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from harness.waiting import DEADLINE, eventually
from tests.ipc.signals import is_interrupted
from tests.support import assert_no_leaks
from votequorum_ipc import (
    DispatchFlags,
    Library,
    NodelistNotification,
    NotExist,
    Timeout,
    TrackFlags,
)
from votequorum_ipc._runtime import blocking_backend
from votequorum_ipc._runtime.blocking_backend import run_blocking
from votequorum_ipc.blocking import Votequorum
from votequorum_ipc.ipc import lifetime, wait_for_any

UNKNOWN = 99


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
