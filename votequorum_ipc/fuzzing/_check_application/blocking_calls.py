"""Interrupts calls that would block the event loop forever, because virtual time can't pass during them."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, NoReturn
from unittest import mock

import trio

from ..._runtime import blocking_backend

_MAX_SLEEP: Final = 10
"""For how many real seconds the event loop's thread may sleep at one instant of virtual time."""

_BLOCKING_CLIENT: Final = (
    "the application uses a blocking client in the event loop, which also blocks the simulated daemons and "
    "virtual time; use the async clients of votequorum_ipc instead of votequorum_ipc.blocking"
)

_SLEEP: Final = (
    "the application calls time.sleep in the event loop, so virtual time cannot pass; use `await trio.sleep`"
)


class _Interrupted(BaseException):
    """Ends a blocking call. This is not an `Exception`, so that the application doesn't retry the call."""


@contextlib.contextmanager
def interrupting_blocking_calls(
    clock: trio.abc.Clock, on_error: Callable[[RuntimeError], None]
) -> Iterator[None]:
    """Interrupt the calling thread if it waits in a blocking client, or keeps calling `time.sleep`.

    Args:
        clock: The virtual clock.
        on_error: Called first, with an error that explains the mistake.
    """
    thread: int | None = threading.get_ident()
    real_block = blocking_backend._block
    real_sleep = time.sleep
    slept_at = clock.current_time()
    slept = 0.0

    def interrupt(message: str) -> NoReturn:
        interruption = _Interrupted()
        error = RuntimeError(message)
        error.__cause__ = interruption  # Its traceback will show the call.
        on_error(error)
        raise interruption

    def block(*args: Any, **kwargs: Any) -> None:
        if threading.get_ident() == thread:
            interrupt(_BLOCKING_CLIENT)
        real_block(*args, **kwargs)

    def sleep(seconds: float) -> None:
        nonlocal slept_at, slept
        if threading.get_ident() == thread:
            if slept_at != clock.current_time():
                slept_at = clock.current_time()
                slept = 0.0
            slept += seconds
            if slept > _MAX_SLEEP:
                interrupt(_SLEEP)
        real_sleep(seconds)

    with mock.patch.object(blocking_backend, "_block", block), mock.patch.object(time, "sleep", sleep):
        try:
            yield
        finally:
            thread = None  # A module that was imported in the meantime may keep our function.
