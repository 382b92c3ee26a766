"""Time limits for a whole run and for a single case.

A run checks its deadline between cases. It can still overrun the deadline if a daemon hangs, or if shrinking
or a state machine step takes too long. We therefore interrupt the run with SIGALRM `GRACE` seconds after the
deadline.

During a case, the same timer enforces `CASE_TIMEOUT` instead. If the deadline interrupted a case, a short run
could never report a hang.
"""

from __future__ import annotations

import contextlib
import functools
import math
import signal
import sys
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Final

GRACE: Final = 1.0
"""How many seconds a run may overrun its deadline before we interrupt it with SIGALRM."""

CASE_TIMEOUT: Final = 60.0
"""If a case runs for longer than this many seconds, we assume that it has hung and count it as a failure."""

_RETRY_DELAY: Final = 0.1
"""How many seconds to wait before repeating an alarm whose exception Python has discarded."""


class Hangs(AssertionError):
    """A case exceeded its timeout."""


class OutOfTime(BaseException):
    """The run's deadline has passed. This is not an `Exception`, so it cannot be mistaken for a failure."""


class Deadline:
    """The deadline of a run, `seconds` from now."""

    def __init__(self, seconds: float = math.inf) -> None:
        self._start = time.monotonic()
        self.until = self._start + seconds
        self.interrupted = False
        """Whether the alarm has interrupted the run."""
        self.missed_ctrl_c = False
        """Whether Python has discarded a KeyboardInterrupt; see `_on_unraisable`."""
        self._case_until = math.inf
        self._case_seconds = 0.0
        self._is_enforced = False

    @property
    def elapsed(self) -> float:
        """The seconds since the start of the run."""
        return time.monotonic() - self._start

    @property
    def over(self) -> bool:
        """Whether the deadline has passed."""
        return time.monotonic() >= self.until

    @contextlib.contextmanager
    def enforced(self) -> Iterator[None]:
        """Raise `OutOfTime` inside the block if it overruns the deadline."""
        previous_handler = signal.signal(signal.SIGALRM, self._on_alarm)
        previous_hook = sys.unraisablehook
        sys.unraisablehook = functools.partial(self._on_unraisable, previous_hook)
        self._is_enforced = True
        self._arm()
        try:
            yield
        finally:
            self._is_enforced = False
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, previous_handler)
            sys.unraisablehook = previous_hook

    @contextlib.contextmanager
    def case(self, seconds: float) -> Iterator[None]:
        """Raise `Hangs` if the block takes longer than `seconds`. This only works inside `enforced()`."""
        self._case_seconds = seconds
        until = time.monotonic() + seconds
        self._case_until = until
        self._arm()
        try:
            yield
            if self._is_enforced and time.monotonic() >= until:  # The block has suppressed `Hangs`.
                raise Hangs(f"timed out after {seconds} seconds")
        finally:
            self._case_until = math.inf
            self._arm()

    def _arm(self) -> None:
        if self.interrupted or not self._is_enforced:
            return
        next_alarm = self._case_until
        if next_alarm == math.inf:
            next_alarm = max(self.until, time.monotonic()) + GRACE
        if next_alarm == math.inf:
            signal.setitimer(signal.ITIMER_REAL, 0)
        else:
            # A delay of 0 would disable the timer.
            signal.setitimer(signal.ITIMER_REAL, max(next_alarm - time.monotonic(), 1e-6))

    def _on_alarm(self, number: int, frame: FrameType | None) -> None:
        if self.interrupted or time.monotonic() < self._case_until:
            self.interrupted = True
            # Rearm the timer in case the interrupted code catches the exception.
            signal.setitimer(signal.ITIMER_REAL, CASE_TIMEOUT)
            raise OutOfTime
        self._case_until = math.inf
        self._arm()
        raise Hangs(f"timed out after {self._case_seconds} seconds")

    def _on_unraisable(
        self, previous_hook: Callable[[sys.UnraisableHookArgs], object], unraisable: sys.UnraisableHookArgs
    ) -> None:
        """Repeat the alarm, or remember Ctrl-C, if it arrived in a finalizer or a garbage collector callback.

        Python discards exceptions there. This is common, because a signal that arrives during a garbage
        collection is handled in the callback that hypothesis installs.
        """
        if isinstance(unraisable.exc_value, KeyboardInterrupt):
            self.missed_ctrl_c = True
            return
        if not isinstance(unraisable.exc_value, OutOfTime | Hangs):
            previous_hook(unraisable)
            return
        self._case_until = time.monotonic()
        signal.setitimer(signal.ITIMER_REAL, _RETRY_DELAY)
