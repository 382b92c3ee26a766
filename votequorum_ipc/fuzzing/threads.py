"""Tells whether other threads are still working, so that virtual time can wait for them.

A thread is idle if it waits, without a timeout, for another thread or for a simulated daemon. Such a wait
doesn't depend on real time, and may well need virtual time to pass. Any other thread is working, even if it
sleeps or waits for I/O.

A thread's stack shows what it waits for, but not whether it has just been woken. The kernel knows that: a
woken thread is runnable, or it has run and is now waiting for the GIL, which counts as a context switch.
"""

from __future__ import annotations

import sys
import threading
import time
from pathlib import Path
from types import FrameType
from typing import Final, NamedTuple

import trio

POLL_INTERVAL: Final = 0.001
"""The delay between two looks at the threads, in real seconds."""

_MAX_INITIAL_POLLS: Final = 50

_WAITS: Final = {
    ("threading", "Condition.wait"): "timeout",  # Also `Event`, `Semaphore`, `Queue` and `Future`.
    ("threading", "Thread.join"): "timeout",
    ("threading", "Thread._wait_for_tstate_lock"): "timeout",  # `join`, before Python 3.13.
    ("concurrent.futures.thread", "_worker"): None,
    ("logging.handlers", "QueueListener.dequeue"): None,
    ("trio._core._thread_cache", "WorkerThread._work"): None,
    ("trio._threads", "_send_message_to_trio"): None,  # `trio.from_thread`.
    ("votequorum_ipc._runtime.blocking_backend", "_poll_until"): "milliseconds",
    ("votequorum_ipc._runtime.blocking_backend", "_Sleeper.poll"): "milliseconds",
}
"""The functions in which a thread can be idle, and the local variable that holds the timeout, if any."""

_NO_TIMEOUT: Final = (None, -1)


class _Activity(NamedTuple):
    """What the kernel reports about a thread."""

    is_asleep: bool
    context_switches: int


class ThreadMonitor(trio.abc.Instrument):
    """Watches the threads that a trio run may use.

    These are all threads except those that were already working when the monitor was created. A thread pool
    can outlive a run, so the threads that were idle are included.
    """

    def __init__(self) -> None:
        self._ignored = {threading.current_thread()}
        self._activities: dict[threading.Thread, _Activity] = {}
        self._thread_count = 0
        # A worker may just be returning from its last job.
        for _ in range(_MAX_INITIAL_POLLS):
            if self._have_slept():
                break
            time.sleep(POLL_INTERVAL)
        self.ignore_working()

    def before_io_wait(self, timeout: float) -> None:
        self._thread_count = threading.active_count()

    def are_idle(self) -> bool:
        """Return whether all threads have been idle since the previous call.

        In that case, trio has already seen everything that they have sent to it.
        """
        if not self._have_slept() or self.working():
            return False
        # A thread that has exited since trio's last poll may have sent something too.
        return threading.active_count() == self._thread_count

    def working(self) -> list[threading.Thread]:
        """Return the threads that are not idle."""
        working = []
        for thread, frame in self._frames().items():
            activity = self._activities.get(thread)
            if activity is None or not activity.is_asleep or not _is_waiting(frame):
                working.append(thread)
        return working

    def ignore_working(self) -> None:
        """Stop watching the threads that are not idle."""
        self._ignored.update(self.working())

    def _have_slept(self) -> bool:
        """Return whether no thread has run since the previous call."""
        previous = self._activities
        self._activities = {thread: _read_activity(thread) for thread in self._watched()}
        return self._activities == previous and all(activity.is_asleep for activity in previous.values())

    def _watched(self) -> list[threading.Thread]:
        return [thread for thread in threading.enumerate() if thread not in self._ignored]

    def _frames(self) -> dict[threading.Thread, FrameType]:
        """Return the innermost frame of each watched thread."""
        threads = self._watched()
        if not threads:
            return {}
        frames = sys._current_frames()
        del frames[threading.get_ident()]  # This frame would form a reference cycle.
        return {thread: frames[thread.ident] for thread in threads if thread.ident in frames}


def _is_waiting(frame: FrameType) -> bool:
    function = (frame.f_globals.get("__name__", ""), frame.f_code.co_qualname)
    if function not in _WAITS:
        return False
    timeout_name = _WAITS[function]
    return timeout_name is None or frame.f_locals.get(timeout_name) in _NO_TIMEOUT


def _read_activity(thread: threading.Thread) -> _Activity:
    try:
        status = Path(f"/proc/self/task/{thread.native_id}/status").read_bytes()
    except OSError:  # The thread has exited, or there is no /proc and only its stack can tell.
        return _Activity(is_asleep=True, context_switches=0)
    is_asleep = False
    context_switches = 0
    for line in status.splitlines():
        if line.startswith(b"State:"):
            is_asleep = line.split()[1] == b"S"
        elif line.startswith((b"voluntary_ctxt_switches:", b"nonvoluntary_ctxt_switches:")):
            context_switches += int(line.split()[1])
    return _Activity(is_asleep, context_switches)
