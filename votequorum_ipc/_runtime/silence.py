"""Timeouts that count only the time for which the daemon keeps us waiting.

An ordinary timeout also counts the time for which this process didn't run, for example because another task
blocked the event loop. It then blames the daemon for a response that has long since arrived.

`move_on_after_silence` therefore has no timer of its own. The code that waits for the daemon calls
`wait_for_daemon`, which waits in short steps and charges each step to the enclosing scopes. If a step takes
longer than planned, the excess counts only if the same response was missing both before and after the step.
In a responsive loop, the result is an ordinary timeout.

No other wait counts or is interrupted, so a block must not wait for anything else. To pause before a retry,
use `sleep_for_daemon`.
"""

from __future__ import annotations

import contextvars
import functools
import threading
from collections.abc import Awaitable, Callable
from typing import Final, Self

from .backend import BLOCKING_RUNS, current, current_time
from .backend_protocol import INFINITY

# The length of a step, in seconds. It doubles for as long as the daemon is silent.
_FIRST_STEP: Final = 0.005
_MAX_STEP: Final = 0.1

_CLOCK_RESOLUTION: Final = 1e-6


class _Expired(BaseException):
    """Cancels the block of a scope."""

    def __init__(self, scope: SilenceScope) -> None:
        self.scope = scope


class SilenceScope:
    """The result of `move_on_after_silence`."""

    def __init__(self, seconds: float, earlier_silence: float) -> None:
        self.cancelled_caught = False
        self.has_response = False
        """Whether the daemon has responded during the block."""
        self.has_silence = False
        """Whether a response was still missing at the end of a step."""
        self.waited = 0.0
        """How long the daemon has kept the block waiting, in seconds."""
        self._seconds = seconds
        self._earlier_silence = earlier_silence

    @property
    def remaining(self) -> float:
        if self.has_response:
            return self._seconds - self.waited
        return self._seconds - self._earlier_silence - self.waited

    def __enter__(self) -> Self:
        self.caller = _caller()
        _enclosing.set((*_enclosing.get(), self))
        return self

    def __exit__(self, exc_type: type[BaseException] | None, error: object, /, *_: object) -> bool:
        # The garbage collector closes an abandoned coroutine in the context of whichever task is running.
        _enclosing.set(tuple(scope for scope in _enclosing.get() if scope is not self))
        self.cancelled_caught = isinstance(error, _Expired) and error.scope is self
        return self.cancelled_caught


_enclosing: Final = contextvars.ContextVar[tuple[SilenceScope, ...]]("silence_scopes", default=())


def _caller() -> object:
    """Identify the running call. Scopes don't apply to a child task or signal handler that inherits them."""
    return current().current_task(), BLOCKING_RUNS.get(threading.get_ident())


def move_on_after_silence(seconds: float, earlier_silence: float = 0.0) -> SilenceScope:
    """Like `move_on_after`, but count only the time for which the daemon keeps the block waiting.

    Args:
        seconds: The timeout for all waits together.
        earlier_silence: How long the daemon has been silent already. This counts until it responds.
    """
    return SilenceScope(seconds, earlier_silence)


def is_silence_limited() -> bool:
    """Return False if no scope encloses the caller, so that it can skip `wait_for_daemon`."""
    return bool(_enclosing.get())


async def wait_for_daemon(
    missing: Callable[[], object], wait: Callable[[], Awaitable[object]] | None = None
) -> None:
    """Wait until `wait` returns or nothing is missing, subject to the enclosing scopes.

    Args:
        missing: Checks for a response without blocking. It returns a false value if the wait is over, and
            otherwise an object that identifies the next response that the daemon owes.
        wait: Waits for the daemon, and must be safe to cancel and call again. Without it, we only poll.
    """
    backend = current()
    caller = _caller()
    scopes = [scope for scope in _enclosing.get() if scope.caller == caller]
    if wait is None:
        wait = functools.partial(backend.sleep, INFINITY)
    step = _FIRST_STEP
    owed = None
    while True:
        # One long step can exhaust several scopes. Cancel the one that expired first.
        for scope in sorted(scopes, key=lambda scope: scope.remaining):
            if scope.remaining < _CLOCK_RESOLUTION:
                raise _Expired(scope)
            step = min(step, scope.remaining)

        owed_before = owed
        owed = None
        started_at = backend.current_time()
        try:
            with backend.move_on_after(step) as timeout:
                await wait()
            if timeout.cancelled_caught:
                owed = missing()
        finally:
            elapsed = current_time() - started_at
            was_silent = bool(owed) and owed is owed_before
            for scope in scopes:
                scope.waited += elapsed if was_silent else min(elapsed, step)
                scope.has_silence |= bool(owed)

        if not owed:
            break
        step = min(2 * step, _MAX_STEP) if was_silent else _FIRST_STEP
    for scope in scopes:
        scope.has_response = True


async def sleep_for_daemon(seconds: float) -> None:
    """Sleep because the daemon isn't ready yet. This counts as silence."""
    backend = current()
    if not is_silence_limited():
        await backend.sleep(seconds)
        return
    end = backend.current_time() + seconds

    def remaining() -> float:
        return max(end - backend.current_time(), 0)

    await wait_for_daemon(lambda: remaining() > 0, lambda: backend.sleep(remaining()))
