"""Polling for a condition until it holds or a deadline passes.

Tests never sleep to let something happen. Instead, they give a condition and a timeout. The timeouts are
generous, because a busy machine shouldn't fail a test, and a long timeout costs nothing if the test passes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import NoReturn

from votequorum_ipc._runtime.backend import sleep

DEADLINE = 100.0
"""The default timeout in seconds. Nothing should take this long, even on a very busy machine."""

_SHORTEST, _LONGEST = 0.005, 0.1


class DeadlineError(AssertionError):
    """A condition was not met in time."""


def eventually[T](
    condition: Callable[[], T], *, within: float = DEADLINE, otherwise: str | Callable[[], str] = ""
) -> T:
    """Call `condition` until it returns a true value, and return that value. This blocks the calling thread.

    After `within` seconds, we raise `DeadlineError`. `otherwise` describes what was expected, for the error
    message. Pass a function if you want to describe the state at the time of the failure.
    """
    for pause, value in _attempts(condition, within, otherwise):
        if value:
            return value
        time.sleep(pause)
    raise AssertionError("unreachable")


async def eventually_async[T](
    condition: Callable[[], T], *, within: float = DEADLINE, otherwise: str | Callable[[], str] = ""
) -> T:
    """Like `eventually`, but lets other tasks run between checks."""
    for pause, value in _attempts(condition, within, otherwise):
        if value:
            return value
        await sleep(pause)
    raise AssertionError("unreachable")


def hang() -> NoReturn:
    """Block until a signal handler raises an exception.

    `signal.pause` would miss a signal that another thread receives, which happens after SIGSTOP and SIGCONT.
    """
    while True:
        time.sleep(_SHORTEST)


def _attempts[T](
    condition: Callable[[], T], within: float, otherwise: str | Callable[[], str]
) -> Iterator[tuple[float, T]]:
    """Yield (delay before the next check, result) for each check. The last check is after the deadline."""
    deadline = time.monotonic() + within
    pause = _SHORTEST
    while True:
        # Read the clock first, so that we still get one last try if this process wasn't scheduled for a long
        # time.
        late = time.monotonic() > deadline
        yield pause, condition()
        if late:
            reason = otherwise() if callable(otherwise) else otherwise
            raise DeadlineError(f"condition not met within {within:g} s: {reason or condition}")
        pause = min(pause * 1.5, _LONGEST)
