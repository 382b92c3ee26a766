"""Helpers for interrupting a blocking call with a real or a simulated signal."""

from __future__ import annotations

import contextlib
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from types import FrameType
from typing import Any

import votequorum_ipc
from harness.waiting import eventually

_LIBRARY = f"{votequorum_ipc.__path__[0]}/"


class Raised(TimeoutError):
    """The exception from our simulated alarm handler. It is an OSError, but not from a system call."""


def _is_finalizing(frame: FrameType | None) -> bool:
    """Whether this frame may run on behalf of the garbage collector.

    That includes a generator expression, which is resumed once more if `any` or `next` has abandoned it.
    """
    while frame is not None and frame.f_code.co_filename.startswith(_LIBRARY):
        if frame.f_code.co_name in ("__del__", "<genexpr>"):
            return True
        frame = frame.f_back
    return False


def can_handle_signal(frame: FrameType, event: str, argument: object) -> bool:
    """Whether a profiler's event marks a place in the library where a signal handler could raise."""
    if event not in ("call", "c_return") or not frame.f_code.co_filename.startswith(_LIBRARY):
        return False
    # Python ignores the exceptions of a finalizer.
    return not _is_finalizing(frame) and not isinstance(argument, GeneratorExit)


@contextlib.contextmanager
def signal_at(place: int, handler: Callable[[], object] | None = None) -> Iterator[None]:
    """Call `handler`, or raise `Raised`, at the library's nth place where a signal handler could run."""
    count = 0

    def at(frame: FrameType, event: str, argument: object) -> None:
        nonlocal count
        if can_handle_signal(frame, event, argument):
            count += 1
            if count == place:
                if handler is None:
                    raise Raised
                handler()

    sys.setprofile(at)
    try:
        yield
    finally:
        sys.setprofile(None)


@contextlib.contextmanager
def signal_while_waiting(handle: Any, handler: Callable[[], object]) -> Iterator[None]:
    """Call `handler` once, from a signal handler, when the main thread waits in a call on `handle`.

    A signal that arrives just before the thread enters poll(2) doesn't interrupt it, and Python can't run the
    handler until poll(2) returns. So we repeat the signal until it has been handled.
    """
    is_done = False

    def handle_once(*_: object) -> None:
        nonlocal is_done
        if not is_done:
            is_done = True
            handler()

    def send_signal() -> bool:
        if not is_done and handle._lock.sleepers:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        return is_done

    before = signal.signal(signal.SIGUSR1, handle_once)
    try:
        with ThreadPoolExecutor(1) as pool:
            pool.submit(eventually, send_signal)
            try:
                yield
            finally:
                is_done = True
    finally:
        signal.signal(signal.SIGUSR1, before)


def is_interrupted(call: Callable[[], object], place: int) -> bool:
    """Return whether the call was interrupted at the given point."""
    try:
        with signal_at(place):
            call()
    except Raised:
        return True
    return False
