"""Keep shrinking fast, and make sure that its result is not lost.

hypothesis runs a test many times while it shrinks a failure, and reports only the final run. A hang or a leak
costs a whole timeout in every failing run, so the runs in between use a short timeout, and we stop them after
a while. The final run uses the full timeout again.

hypothesis has no public way to tell which run is the final one, or whether a test's own assertion failed. We
read both from its build context. If a release of hypothesis lacks them, we treat every run as the final one.
"""

from __future__ import annotations

import atexit
import contextlib
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from hypothesis import currently_in_test_context, reject
from hypothesis.control import current_build_context
from hypothesis.vendor.pretty import pretty

SLOW_SHRINK_LIMIT: Final = 20.0
"""Seconds after which we stop shrinking a failure that takes a timeout to detect."""

_MIN_TIMEOUT: Final = 0.3
_SLOWDOWN: Final = 1.25
"""How much longer than the slowest run so far a run may take while shrinking."""


@dataclass
class Run:
    """One run of a program."""

    timeout: float
    is_reported: bool
    """False if this run is an intermediate attempt at shrinking, which hypothesis won't print."""
    timed_out: bool = False
    """Set this if the run has waited for its timeout."""


@dataclass
class _Attempt:
    case: object
    run: Run
    data: Any
    """hypothesis's record of the test case, which gets the outcome when the test function has returned."""


class Search:
    """Follows one hypothesis test as it searches for a failure and shrinks it."""

    def __init__(self) -> None:
        self.best: object | None = None
        """The smallest case that has failed so far."""
        self._slowest = 0.0
        self._deadline: float | None = None
        self._latest: _Attempt | None = None

    def update(self) -> None:
        """Take note of the previous case's outcome. It may have failed in the test's own assertions."""
        attempt = self._latest
        if attempt is None or getattr(attempt.data, "interesting_origin", None) is None:
            return
        self._latest = None
        if self.best is None or len(repr(attempt.case)) <= len(repr(self.best)):
            self.best = attempt.case
        if attempt.run.timed_out and self._deadline is None:
            self._deadline = time.monotonic() + SLOW_SHRINK_LIMIT

    @contextlib.contextmanager
    def attempt(self, case: object, timeout: float, data: Any) -> Iterator[Run]:
        """Run a case that isn't the final one."""
        self.update()
        start = time.monotonic()
        if self._deadline is not None:
            # hypothesis repeats the best case to check that it fails reliably, so we must not reject it.
            if start > self._deadline and case != self.best:
                reject()
            timeout = min(timeout, _MIN_TIMEOUT + _SLOWDOWN * self._slowest)
        run = Run(timeout, is_reported=self.best is None)
        self._latest = _Attempt(case, run, data)
        yield run
        self._slowest = max(self._slowest, time.monotonic() - start)


_searches: dict[tuple[object, str], Search] = {}
"""The unfinished searches, by test function and command."""


@contextlib.contextmanager
def running(command: object, case: object, timeout: float) -> Iterator[Run]:
    """Decide how to run a case, and record the result."""
    if not currently_in_test_context():
        yield Run(timeout, is_reported=True)
        return
    context = current_build_context()
    # Old versions of hypothesis don't tell us the test.
    key = (getattr(context, "wrapped_test", None), repr(command))
    if not getattr(context, "is_final", True):
        with _searches.setdefault(key, Search()).attempt(case, timeout, context.data) as run:
            yield run
        return
    try:
        yield Run(timeout, is_reported=True)
    except Exception:
        _searches.pop(key, None)
        raise
    # After a KeyboardInterrupt, the search stays unfinished.
    _searches.pop(key, None)


def forget() -> None:
    """Forget all unfinished searches, so that they aren't reported at exit."""
    _searches.clear()


@atexit.register
def _report_unfinished() -> None:
    """Print the failures that hypothesis was still shrinking when it was interrupted."""
    for (_, command), search in _searches.items():
        search.update()
        if search.best is not None:
            print(
                f"Shrinking did not finish. The smallest failing case so far for {command}:", file=sys.stderr
            )
            print(pretty(search.best), file=sys.stderr)
