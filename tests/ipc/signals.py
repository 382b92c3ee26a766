"""A helper for interrupting a blocking call with a real signal."""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness.waiting import eventually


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
