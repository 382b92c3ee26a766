"""Tells whether other threads are still working, so that virtual time can wait for them.

A thread is idle if it waits, without a timeout, for another thread or for a simulated daemon. Such a wait
doesn't depend on real time, and may well need virtual time to pass. Any other thread is working, even if it
sleeps or waits for I/O.

A thread's stack shows what it waits for, but not whether it has just been woken. The kernel knows that: a
woken thread is runnable, or it has run and is now waiting for the GIL, which counts as a context switch.

Some threads are never idle, such as a ticker or a server, so the monitor can ignore them. For a pool's worker
it only ignores the current job, because the application may wait for the next one.

A job is *detached* if we can't see a task that waits for it: a `Timer`, the job of a `ThreadPoolExecutor`, or
an abandoned call of `trio.to_thread`. It may be a heartbeat, or work whose result the application polls for.
"""

from __future__ import annotations

import itertools
import sys
import threading
import time
from collections.abc import Hashable
from pathlib import Path
from types import FrameType
from typing import Final, NamedTuple

import trio

from .._programs.memory import process_memory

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

_POOLS: Final = ("concurrent.futures.thread", "trio._core._thread_cache")
"""The modules whose threads run one job after another."""

_SERVER_LOOP: Final = ("socketserver", "BaseServer.serve_forever")

_EXECUTOR_LOOP: Final = ("concurrent.futures.thread", "_worker")

_Stack = list[FrameType]
"""The frames of a thread, from the outermost to the innermost."""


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
        self._ignored_threads = {threading.current_thread()}
        self._ignored_jobs: dict[threading.Thread, FrameType] = {}
        self._ignores_detached = False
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
        # Ask the kernel last. Otherwise, a thread could finish after that, and its stack would look idle.
        working = self.working()
        if not self._have_slept() or working:
            return False
        # A thread that has exited since trio's last poll may have sent something too.
        return threading.active_count() == self._thread_count

    def working(self) -> dict[threading.Thread, _Stack]:
        """Return the threads that are not idle, with their stacks."""
        working = {}
        for thread, stack in self._stacks().items():
            activity = self._activities.get(thread)
            if activity is None or not activity.is_asleep or not _is_waiting(stack):
                working[thread] = stack
        return working

    def ignore_working(self) -> None:
        """Stop watching the threads that are not idle."""
        for thread, stack in self.working().items():
            self._ignore(thread, stack)

    def ignore_servers(self) -> None:
        """Stop watching the threads that wait for connections, such as a metrics server."""
        for thread, stack in self._stacks().items():
            if any(_function(frame) == _SERVER_LOOP for frame in stack):
                self._ignore(thread, stack)

    def ignore_background(self) -> None:
        """Like `ignore_working`, except for timers and jobs, which are meant to finish and have an effect."""
        for thread, stack in self.working().items():
            if not isinstance(thread, threading.Timer) and not _is_worker(stack):
                self._ignore(thread, stack)

    def are_jobs_endless(self) -> bool:
        """Return whether all working threads run jobs like those that an earlier run has given up on."""
        signatures = {_signature(thread, stack) for thread, stack in self.working().items()}
        return bool(signatures) and signatures <= process_memory.endless_jobs

    def ignore_detached(self) -> list[threading.Thread]:
        """Return the threads that are working on detached jobs. If there are any, stop watching such jobs.

        This includes later jobs, because a heartbeat may start a new one for each beat.
        """
        threads = []
        for thread, stack in self.working().items():
            if _is_detached(thread, stack):
                threads.append(thread)
                process_memory.endless_jobs.add(_signature(thread, stack))
                self._ignores_detached = True
        return threads

    def _ignore(self, thread: threading.Thread, stack: _Stack) -> None:
        if not _is_worker(stack):
            self._ignored_threads.add(thread)
        elif job := _job(stack):
            self._ignored_jobs[thread] = job

    def _have_slept(self) -> bool:
        """Return whether no thread has run since the previous call."""
        previous = self._activities
        self._activities = {thread: _read_activity(thread) for thread in self._stacks()}
        return self._activities == previous and all(activity.is_asleep for activity in previous.values())

    def _stacks(self) -> dict[threading.Thread, _Stack]:
        """Return the stack of each watched thread. It is empty if the thread is starting or exiting."""
        threads = [thread for thread in threading.enumerate() if thread not in self._ignored_threads]
        if not threads:
            return {}
        frames = sys._current_frames()
        del frames[threading.get_ident()]  # This frame would form a reference cycle.
        stacks = {}
        for thread in threads:
            stack = _walk(frames.get(thread.ident or 0))
            if self._ignores_detached and _is_detached(thread, stack):
                continue
            if self._ignored_jobs.get(thread) not in stack:
                stacks[thread] = stack
        return stacks


def _walk(frame: FrameType | None) -> _Stack:
    stack = []
    while frame is not None:
        stack.append(frame)
        frame = frame.f_back
    stack.reverse()
    return stack


def _module(frame: FrameType) -> str:
    name: str = frame.f_globals.get("__name__", "")
    return name


def _function(frame: FrameType) -> tuple[str, str]:
    return _module(frame), frame.f_code.co_qualname


def _is_waiting(stack: _Stack) -> bool:
    if not stack or _function(stack[-1]) not in _WAITS:
        return False
    timeout_name = _WAITS[_function(stack[-1])]
    return timeout_name is None or stack[-1].f_locals.get(timeout_name) in _NO_TIMEOUT


def _is_worker(stack: _Stack) -> bool:
    """Return whether this is the stack of a pool's thread."""
    for frame in stack:
        if _module(frame) != "threading":
            return _module(frame) in _POOLS
    return False


def _is_detached(thread: threading.Thread, stack: _Stack) -> bool:
    for frame in stack:
        if _function(frame) == _EXECUTOR_LOOP:
            return True
        if _module(frame) == "trio._threads":
            # trio clears this variable when the task abandons the thread.
            return frame.f_locals.get("task_register") == [None]
    return isinstance(thread, threading.Timer)


def _signature(thread: threading.Thread, stack: _Stack) -> Hashable:
    """Identify a job across runs, by the functions that it is in."""
    functions = [_function(frame) for frame in stack]
    if isinstance(thread, threading.Timer):
        # All pending timers have the same stack.
        return getattr(thread.function, "__qualname__", None), *functions
    return tuple(functions)


def _job(stack: _Stack) -> FrameType | None:
    """Return the frame that a worker's loop has called, or None if the worker is between two jobs."""
    for loop, job in itertools.pairwise(stack):
        if _module(loop) in _POOLS:
            return job
    return None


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
