"""Retries calls that raise `TryAgain`, with exponential backoff.

In general, the clients leave it to the caller to retry after `TryAgain`. The exceptions are `Cpg`, which
retries automatically, and some reads in `Cmap`. Delays have random jitter, so that nodes that were refused at
the same time do not retry in lockstep.
"""

from __future__ import annotations

import math
import random
from collections.abc import Awaitable, Callable
from typing import Final

from ._runtime.backend import current_time, sleep
from .errors import TryAgain

INITIAL_DELAY: Final = 0.01
MAX_DELAY: Final = 1.0


class Backoff:
    """Exponential backoff with jitter.

    The base delay doubles each time, up to a maximum. The actual delay is a random value between 50% and 100%
    of the base delay.

    Args:
        first: The initial delay, in seconds.
        most: The maximum delay, in seconds.
    """

    def __init__(self, first: float = INITIAL_DELAY, most: float = MAX_DELAY) -> None:
        self._next_delay = first
        self._max_delay = most

    def pause(self) -> float:
        """Return the next delay, in seconds."""
        delay = min(self._next_delay, self._max_delay)
        self._next_delay = delay * 2
        return delay * random.uniform(0.5, 1)


async def retry[*Args, T](
    call: Callable[[*Args], Awaitable[T]], *args: *Args, timeout: float = math.inf, deadline: float = math.inf
) -> T:
    """Call an async function, and retry with exponential backoff for as long as it raises `TryAgain`.

    For example, `await retry(vq.getinfo, 1, timeout=30)` calls `vq.getinfo(1)`. We always make at least one
    attempt. An attempt in progress is never interrupted, so use a cancel scope or `asyncio.timeout` to guard
    against a daemon that hangs.

    Args:
        call: The function to call.
        *args: Its positional arguments.
        timeout: How long to keep retrying, in seconds.
        deadline: When to stop retrying, as an absolute time on the event loop's clock.

    Raises:
        TryAgain: The next attempt would start after the timeout or the deadline. Other exceptions from
            `call` propagate immediately.
    """
    backoff = Backoff()
    already_expired = current_time() > deadline
    end = min(deadline, current_time() + timeout)
    while True:
        try:
            return await call(*args)
        except TryAgain as error:
            if already_expired:
                # The caller probably passed a duration as the deadline.
                raise TryAgain(
                    f"{error}; not retried because deadline={deadline:g} had already passed (a deadline is "
                    "an absolute time; use timeout= for a duration in seconds)"
                ) from error
            delay = backoff.pause()
            if current_time() + delay > end:
                raise
        await sleep(delay)
