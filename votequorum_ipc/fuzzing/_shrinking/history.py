"""Run the cases of one hypothesis test so that each keeps its outcome, and shrinking stays fast.

While hypothesis shrinks, runs use a short timeout. But it also repeats cases, and reports `Flaky` instead of
the failure if an outcome changes. So a case that has finished in time keeps the full timeout, and the failure
of a case that has timed out is replayed.

A race can hide a crash. So a case that has crashed gets many attempts to crash again, and each simpler case
then gets about twice as many as that has needed. If the crash never recurs, its failure is replayed too.

A worker that blocks before it crashes looks idle, so only a long case outlasts it. To shrink such a case, the
runs after the first failure give workers a grace period. A case that has passed never gets a longer one.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from .._programs.memory import Memory
from . import runs
from .runs import Outcome, Run, Trial

CRASH_ATTEMPTS: Final = 6
"""How often a case must pass if it has crashed before."""

MAX_ATTEMPTS: Final = 40
"""A crash that doesn't recur in this many runs is too rare to be shrunk.

A counterexample of an earlier test gets as many, because we don't know how rare its crash was.
"""

_MIN_TIMEOUT: Final = 0.3
_SLOWDOWN: Final = 1.25
"""How much longer than the slowest run so far a run may take while shrinking."""


@dataclass(frozen=True)
class Key:
    """Identifies a call of a check."""

    position: int
    """Its position among the checks that the test function calls."""
    case: int
    """The hash of the case's `repr`. The test may also generate the command, or a program's configuration."""
    choices: int
    """The hash of hypothesis's choices. If they are equal, so is everything that the test has generated."""


@dataclass
class _Known:
    """What the earlier runs of a case have shown."""

    grace: float
    is_in_time: bool = False
    has_crashed: bool = False
    is_kept: bool = False
    """Whether it may have crashed in an earlier test."""
    hang: Outcome | None = None


class History:
    """The runs of one invocation of a hypothesis test."""

    def __init__(self) -> None:
        self.is_crash_lost = False
        """Whether a case that had crashed has passed all its attempts."""
        self._runs_per_crash = 1
        self._slowest = 0.0
        self._memory = Memory()
        self._cases: dict[tuple[int, int], _Known] = {}
        self._failures: dict[Key, Outcome] = {}

    def keep(self, key: Key, *, may_crash: bool) -> None:
        """Give a stored counterexample the patience that it had when it was reported."""
        self._cases[key.position, key.case] = _Known(runs.LONG_GRACE, is_kept=may_crash)

    def failure(self, key: Key) -> Outcome | None:
        """Return the latest failure with these choices."""
        return self._failures.get(key)

    @property
    def is_crash_rare(self) -> bool:
        """Whether a crash has needed so many attempts that a later test could miss it."""
        return self._runs_per_crash > CRASH_ATTEMPTS

    def run(self, key: Key, trial: Trial, *, is_shrinking: bool, is_overdue: Callable[[], bool]) -> Outcome:
        """Run a case while hypothesis searches or shrinks."""
        __tracebackhide__ = True
        known = self._known(key, runs.SHORT_GRACE if is_shrinking else 0.0)
        earlier = self._failures.get(key)
        if earlier is not None and (earlier.timed_out or is_overdue()):
            return earlier
        if is_shrinking and known.hang is not None and known.hang.command == trial.command:
            return self._record(key, known.hang)

        timeout = trial.timeout
        if is_shrinking and self._slowest and not known.is_in_time:
            timeout = min(timeout, _MIN_TIMEOUT + _SLOWDOWN * self._slowest)
        run = Run(timeout, is_reported=not is_shrinking, memory=self._memory, grace=known.grace)
        attempts = self._attempts(known) if earlier is None else MAX_ATTEMPTS
        outcome = self._record(key, trial.execute(run, _retries(attempts, is_overdue)))
        if earlier is None:
            return outcome
        if outcome.error is None:
            self.is_crash_lost = True
            return earlier
        self._runs_per_crash = max(self._runs_per_crash, outcome.attempts)
        return outcome

    def run_in_full(self, key: Key, trial: Trial) -> Outcome:
        """Run a case for its report."""
        __tracebackhide__ = True
        run = Run(trial.timeout, is_reported=True, memory=self._memory, grace=runs.LONG_GRACE)
        attempts = self._attempts(self._known(key, run.grace))
        return self._record(key, trial.execute(run, range(attempts - 1)))

    def forget_short_timeouts(self) -> None:
        """Forget the failures that a longer timeout might have prevented."""
        self._failures = {
            key: outcome
            for key, outcome in self._failures.items()
            if outcome.is_reported or not outcome.timed_out
        }
        for known in self._cases.values():
            if known.hang is not None and not known.hang.is_reported:
                known.hang = None

    def _known(self, key: Key, grace: float) -> _Known:
        return self._cases.setdefault((key.position, key.case), _Known(grace))

    def _attempts(self, known: _Known) -> int:
        if known.is_kept:
            return MAX_ATTEMPTS
        attempts = min(2 * self._runs_per_crash - 1, MAX_ATTEMPTS)
        if known.has_crashed:
            return max(attempts, CRASH_ATTEMPTS)
        return attempts

    def _record(self, key: Key, outcome: Outcome) -> Outcome:
        known = self._cases[key.position, key.case]
        if outcome.error is not None:
            self._failures[key] = outcome
            known.grace = runs.LONG_GRACE
            known.is_kept = False
            known.has_crashed = not outcome.timed_out
        if outcome.timed_out:
            known.hang = outcome
        else:
            known.is_in_time = True
            self._slowest = max(self._slowest, outcome.seconds)
        return outcome


def _retries(attempts: int, is_overdue: Callable[[], bool]) -> Iterable[int]:
    return itertools.takewhile(lambda _: not is_overdue(), range(attempts - 1))
