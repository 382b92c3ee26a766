"""The lock that lets threads share a blocking handle.

The clients are written as coroutines, and rely on the fact that an event loop only switches tasks at an
`await`. A `RunLock` gives threads the same guarantee: a thread holds the lock while running a coroutine, and
releases the lock whenever the coroutine waits. No code above the backend needs a lock of its own.

A signal handler can raise `KeyboardInterrupt` after any function call, including the one that acquires a
lock. The locks here are `RLock`s because an `RLock` records its owner atomically, so cleanup code can always
try to release it. They are never acquired recursively.
"""

from __future__ import annotations

import contextlib
import threading
import weakref
from collections.abc import Callable
from typing import Final

from .forking import call_in_child

_NO_TIMEOUT: Final = -1

_MIN_TIMEOUT: Final = 0.1
"""Minimum time to wait for the lock, in seconds. Other threads only hold the lock briefly, and a call with
`timeout=0` should not fail just because one of them happens to hold it."""


class RunLock:
    """Ensures that only one thread at a time runs the code of a handle or watcher. See `run_blocking`."""

    def __init__(self) -> None:
        self.is_orphaned = False
        """True in a forked child if another thread was in the middle of a call. That call will never finish,
        so the state that this lock protects must not be used again."""
        self._reset()
        _all_locks.add(self)

    def _reset(self) -> None:
        self._lock = threading.RLock()
        # Python's locks are not fair, so a thread that makes calls in a loop could starve the others. A
        # thread that has to wait holds the turnstile, and later threads queue behind it.
        self._turnstile = threading.RLock()
        self._is_contended = False
        self.release = self._lock.release
        """Release the lock. Raises `RuntimeError` unless this thread holds it."""
        self.sleepers: dict[object, Callable[[], None]] = {}
        """A wake-up function for each call that has released the lock in order to wait."""

    def acquire(self, timeout: float | None = None) -> bool:
        """Acquire the lock and return True, or return False after `timeout` seconds."""
        if not self._is_contended and self._lock.acquire(False):
            return True
        if timeout is None or timeout > threading.TIMEOUT_MAX:
            timeout = _NO_TIMEOUT
        else:
            timeout = max(timeout, _MIN_TIMEOUT)
        try:
            if not self._turnstile.acquire(timeout=timeout):
                return False
            self._is_contended = True
            return self._lock.acquire(timeout=timeout)
        finally:
            self._is_contended = False
            try:  # noqa: SIM105 - a signal handler could raise inside contextlib.suppress()
                self._turnstile.release()
            except RuntimeError:
                pass

    def ensure_acquired(self) -> None:
        """Make sure that this thread holds the lock.

        Use this after an exception, when you can't tell whether the lock is still held.
        """
        with contextlib.suppress(RuntimeError):
            self.release()
        self.acquire()

    def wake_all(self) -> None:
        """Make every waiting call check its condition again. The caller must hold the lock."""
        for wake in list(self.sleepers.values()):
            wake()


_all_locks: Final = weakref.WeakSet[RunLock]()


def _reset_after_fork() -> None:
    # If another thread held a lock when we forked, nothing in the child would ever release it.
    for lock in _all_locks:
        lock._reset()


call_in_child(_reset_after_fork)
