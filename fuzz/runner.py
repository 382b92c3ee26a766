"""Run a target for a given time or number of cases, maintain its corpus, and store its failures.

A run is a series of rounds, each with its own seed; see `rounds`. hypothesis's example database is kept in
the corpus directory, so the next run can begin by retrying the failures.

When a case fails, we shrink it, rerun it a few times to see how reproducible the failure is, and store it.
The run normally stops there. However, a session with a `learn` method can avoid the same failure in later
cases, so its run continues.
"""

from __future__ import annotations

import contextlib
import math
import random
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final
from unittest import SkipTest

from hypothesis import Phase
from hypothesis.database import DirectoryBasedExampleDatabase
from hypothesis.errors import Unsatisfiable

from votequorum_ipc.fuzzing._shrinking import time_limits

from .case_code import NotReplayable, as_code
from .checker import Checker, Failure
from .clock import Deadline, OutOfTime
from .edges import Guide
from .failures import Repetition, case_file, recover_crashed_cases, repeat, short_traceback, store_code
from .outcomes import Outcome, classify
from .report import Report
from .rounds import Mode, Round, choose_mode
from .sessions import Hooks, open_session
from .target import Session, Target

_TIME_LIMIT_NOTE: Final = "The run reached its time limit before this case was shrunk or repeated."
_INTERRUPT_NOTE: Final = "The run was interrupted before this case was shrunk or repeated."


class NoCoverage(Exception):
    """A coverage-guided run was requested, but the program under test reports no edge coverage."""


def fuzz(
    target: Target,
    *,
    minutes: float,
    directory: Path,
    cases: int | None = None,
    first_seed: int | None = None,
    progress: Callable[[Report], None] = lambda report: None,
    guided: bool = False,
    retry: bool = False,
) -> Report:
    """Run a target, and return a report. On KeyboardInterrupt, stop early and return the results so far.

    Args:
        target: The target to run.
        minutes: The time limit. A case that has started may run until its own timeout.
        directory: Where the corpus and the failures are stored.
        cases: The maximum number of cases.
        first_seed: The seed from which the seed of each round is derived.
        progress: Called with the current report after each case and each stored failure.
        guided: Whether to use edge coverage to select cases.
        retry: Whether to begin with the failures of earlier runs. A session with `learn` never does.

    Raises:
        NoCoverage: If `guided` is true, but the program under test is not instrumented.
        NotCheckable: If the session's `check` is async or a generator.
    """
    deadline = Deadline(minutes * 60)
    report = Report(target.name)
    seeds = random.Random(first_seed)
    with until_stopped(deadline, report), open_run(target, deadline, directory, report, progress) as run:
        guide = None
        if guided:
            guide = run.guide(seeds.getrandbits(32))
        if retry:
            run.retry_earlier_failures()
        run.run_rounds(choose_mode(target, guide), seeds, cases)
    return report


def run_examples(target: Target, session: Session, examples: int, seed_: int) -> None:
    """Run a fixed number of cases without a corpus, and let a failure propagate. This is for tests."""
    checker = Checker(target, session, Deadline())
    choose_mode(target).run_round(checker, Round(seed_, examples))


@contextlib.contextmanager
def until_stopped(deadline: Deadline, report: Report) -> Iterator[None]:
    """Run the block until it ends, the deadline passes, or the user presses Ctrl-C."""
    with warnings.catch_warnings():
        # Failing cases can be very long, and hypothesis warns when it prints one.
        warnings.filterwarnings("ignore", "Generating overly large repr")
        try:
            with contextlib.suppress(OutOfTime), deadline.enforced():
                yield
        except BaseException as error:
            report.interrupted = classify(error) is Outcome.INTERRUPTED
            # The interrupted code may have converted `OutOfTime` to any other exception.
            if not report.interrupted and not deadline.interrupted:
                raise
    report.seconds = deadline.elapsed


@contextlib.contextmanager
def open_run(
    target: Target,
    deadline: Deadline,
    directory: Path,
    report: Report,
    progress: Callable[[Report], None] = lambda report: None,
) -> Iterator[Run]:
    """Open a session, and yield a run that adds its results to `report`."""
    (directory / target.name).mkdir(parents=True, exist_ok=True)
    report.failures += recover_crashed_cases(target, directory)
    with open_session(target, directory) as session:
        run = Run(target, session, deadline, directory, report, progress)
        try:
            yield run
        finally:
            run.finish()


class Run:
    """Runs the rounds of one session, and stores their failures."""

    def __init__(
        self,
        target: Target,
        session: Session,
        deadline: Deadline,
        directory: Path,
        report: Report,
        progress: Callable[[Report], None],
    ) -> None:
        self.checker = Checker(target, session, deadline, case_file(target, directory), self._report_progress)
        self.database = DirectoryBasedExampleDatabase(directory / target.name / "examples")
        self._hooks = Hooks.of(session)
        self._directory = directory
        self._report = report
        self._progress = progress
        self._stopped = False

    def is_over(self, max_cases: int | None) -> bool:
        """Return whether the run has reached a limit, or a failure after which it can't continue."""
        if max_cases is not None and self.checker.count >= max_cases:
            return True
        return self._stopped or self.checker.deadline.over

    def guide(self, seed: int) -> Guide:
        """Return a guide that follows the session's edge coverage, or raise `NoCoverage`."""
        name = self.checker.target.name
        edges = self._hooks.edges
        if edges is not None:
            edges.take()
        if edges is None or not edges.reached:
            raise NoCoverage(
                f"target {name} reports no edge coverage; "
                "set COROSYNC to an instrumented daemon, as described in fuzz/README.md"
            )
        return Guide(edges, self._directory / name / "guided", seed)

    def retry_earlier_failures(self) -> None:
        """Check the cases in the database, unless the session avoids known failures.

        This is a separate round, so that the database can't change the cases that a seed generates.
        """
        if self._hooks.learn is not None:
            return
        mode = choose_mode(self.checker.target)
        # hypothesis raises one of these if the database has no valid case.
        with contextlib.suppress(Unsatisfiable, SkipTest), self.storing_failure():
            mode.run_round(self.checker, Round(0, mode.cases_per_round, self.database, Phase.reuse))
        if not self._stopped:
            self.checker.count = 0  # Leave the whole case limit to the seed.

    def run_rounds(self, mode: Mode, seeds: random.Random, max_cases: int | None) -> None:
        """Generate cases until the run is over, or until it turns out that the target rejects them all."""
        while not self.is_over(max_cases):
            cases = mode.cases_per_round
            if max_cases is not None:
                cases = min(cases, max_cases - self.checker.count)
            try:
                with self.storing_failure():
                    mode.run_round(self.checker, Round(seeds.getrandbits(32), cases, self.database))
            except Unsatisfiable:
                # Valid cases may just be rare, but without a time limit, we could search forever.
                if self.checker.count == 0 or self.checker.deadline.until == math.inf:
                    return

    @contextlib.contextmanager
    def storing_failure(self) -> Iterator[None]:
        """If a case fails in the block, store it instead of raising. An error of the strategy propagates."""
        try:
            yield
        except Exception as error:
            if self.checker.failure is None:
                raise
            self.checker.raise_if_stopped(error)
        if self.checker.failure is not None:
            # The checker has answered hypothesis's final run from memory, so `check_server` hasn't seen it.
            time_limits.forget()
            self._analyze_and_store(self.checker.failure)

    def finish(self) -> None:
        """Complete the report. If the run was cut short while handling a failure, store that failure."""
        if self.checker.failure is not None:
            note = _TIME_LIMIT_NOTE if self.checker.deadline.interrupted else _INTERRUPT_NOTE
            self._store(self.checker.failure, note, Repetition(1, 1))
        self._report.summary = self._hooks.summary()

    def _analyze_and_store(self, failure: Failure) -> None:
        """Let the session learn from a failure, measure how reproducible it is, and store it."""
        is_gone = classify(failure.error) is Outcome.GONE
        self._stopped = is_gone or self._hooks.learn is None
        comment = ""
        if self._hooks.learn is not None:
            case, comment = self._hooks.learn(failure.case, self.checker.deadline.until)
            failure = Failure(case, as_code(case), failure.error)
            self.checker.failure = failure  # For `finish`, if the reruns are cut short.
        repetition = Repetition(0, 0)
        if not is_gone:
            try:
                repetition = repeat(self.checker, failure.code)
            except NotReplayable as problem:
                comment += f"\n{problem}"
        self._store(failure, comment, repetition)

    def _store(self, failure: Failure, comment: str, repetition: Repetition) -> None:
        description = f"{comment}\n{short_traceback(failure.error)}"
        name = store_code(self.checker.target.name, failure.code, description, repetition, self._directory)
        self._report.failures.append(name)
        self.checker.forget_failures()
        self._report_progress()

    def _report_progress(self) -> None:
        self._report.cases = self.checker.count
        self._report.seconds = self.checker.deadline.elapsed
        self._progress(self._report)
