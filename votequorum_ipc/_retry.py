"""Retries calls that raise `TryAgain`, with exponential backoff.

In general, the clients leave it to the caller to retry after `TryAgain`. The exceptions are `Cpg`, which
retries automatically, and some reads in `Cmap`.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

from ._runtime.backend import current_time, sleep
from ._util.backoff import JitteredBackoff
from .errors import TryAgain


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
    backoff = JitteredBackoff()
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
