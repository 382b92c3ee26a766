"""The blocking version of `retry`."""

from __future__ import annotations

import math
from collections.abc import Callable

from .._retry import retry as async_retry
from .._runtime.blocking_backend import run_blocking


def retry[*Args, T](
    call: Callable[[*Args], T], *args: *Args, timeout: float | None = None, deadline: float = math.inf
) -> T:
    """Call a function, and retry with exponential backoff for as long as it raises `TryAgain`.

    For example, `retry(vq.getinfo, 1, timeout=30)` calls `vq.getinfo(1)`. We always make at least one
    attempt. An attempt in progress is never interrupted, so to guard against a daemon that hangs, give the
    call its own timeout: `retry(lambda: vq.getinfo(1, timeout=5), timeout=30)`.

    Args:
        call: The function to call.
        *args: Its positional arguments.
        timeout: How long to keep retrying, in seconds, or None for no limit.
        deadline: When to stop retrying, as a value of `time.monotonic`.

    Raises:
        TryAgain: The next attempt would start after the timeout or the deadline. Other exceptions from
            `call` propagate immediately.
    """

    async def attempt() -> T:
        return call(*args)

    if timeout is None:
        timeout = math.inf
    return run_blocking(async_retry(attempt, timeout=timeout, deadline=deadline))
