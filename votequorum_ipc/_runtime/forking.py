"""Keeps a forked child away from its parent's connections.

A child releases everything that it has inherited from us. Otherwise corosync wouldn't notice the death of the
parent while the child lives. Two things make this harder than registering a hook with `os.register_at_fork`:

- Another thread can fork while we have a file descriptor that no object refers to yet, or any longer. Code
  that opens or closes file descriptors therefore `delays_fork`.
- Other code runs in the child before our hook does: earlier hooks, and the finalizers of whatever the other
  threads kept in a `threading.local`. We therefore call `notice_fork` before we touch a connection.

Under gevent or eventlet, the child keeps the epoll object of each waiting greenlet, but no connection.
"""

from __future__ import annotations

import functools
import logging  # noqa: F401 - see the end of this module
import os
import threading
import time
import weakref
from collections.abc import Callable
from typing import Final, Protocol

_MAX_DELAY: Final = 1.0
"""How long a fork and a function that delays it wait for each other, in seconds. Neither blocks, but a signal
handler or a finalizer can interrupt one and wait for the other. A leak is better than a deadlock."""

_POLL_INTERVAL: Final = 0.001


class _File(Protocol):
    def close(self) -> None: ...


_busy: Final[set[int]] = set()
"""The threads that are delaying forks. A lock would also make them wait for each other."""
_forks: Final[list[int]] = []
"""The parent's pid, once for each fork that is in progress."""
_this_thread: Final = threading.local()
_files: Final[set[weakref.ref[_File]]] = set()
_handlers: Final[list[Callable[[], None]]] = []


def delays_fork[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Make other threads wait with forking until `function` has returned. It must not block."""

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        thread = threading.get_ident()
        if thread in _busy:
            return function(*args, **kwargs)
        try:
            _become_busy(thread)
            return function(*args, **kwargs)
        finally:
            _busy.discard(thread)

    return call


def close_in_child(file: _File) -> None:
    """Close a forked child's copy of `file`. Closing it twice must be harmless."""
    # The callback of a `WeakSet` is a Python function, and a `KeyboardInterrupt` in it would be lost.
    _files.add(weakref.ref(file, _files.discard))


def call_in_child(handler: Callable[[], None]) -> None:
    """Call `handler` in a forked child, at least once. One call may interrupt another."""
    _handlers.append(handler)


def notice_fork() -> None:
    """If this process is a forked child that hasn't released what it inherited, do that now."""
    if _forks and set(_forks) - {os.getpid()}:
        _start_child()


def _become_busy(thread: int) -> None:
    # Each side announces itself before it looks for the other, so they can't miss each other.
    _busy.add(thread)
    if getattr(_this_thread, "is_forking", False):
        return  # we were called from an at-fork hook
    deadline = time.monotonic() + _MAX_DELAY
    while _forks and time.monotonic() < deadline:
        _busy.discard(thread)
        time.sleep(_POLL_INTERVAL)
        _busy.add(thread)


def _before_fork() -> None:
    _forks.append(os.getpid())
    _this_thread.is_forking = True
    thread = threading.get_ident()
    deadline = time.monotonic() + _MAX_DELAY
    while _busy - {thread} and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL)


def _start_child() -> None:
    _busy.clear()
    for handler in _handlers:
        handler()
    for reference in list(_files):
        file = reference()
        if file is not None:
            file.close()
    _files.clear()
    # Until now, a finalizer or a signal handler that interrupts us must still notice the fork.
    _forks.clear()
    _this_thread.is_forking = False


# The `before` hooks run in reverse order. Ours must run before logging's, which takes a lock that a busy
# thread may need. That is why we have imported logging.
os.register_at_fork(before=_before_fork, after_in_child=_start_child)
# These hooks must not be Python functions. If a signal arrived during the fork, its handler would run in the
# hook. An exception such as `KeyboardInterrupt` would then abort the hook, and never reach the program.
os.register_at_fork(after_in_parent=_forks.pop)
os.register_at_fork(after_in_parent=functools.partial(setattr, _this_thread, "is_forking", False))
