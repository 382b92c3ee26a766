"""Run a target for a given time or number of cases, maintain its corpus, and store its failures.

A run is a series of rounds. Each round is one hypothesis test with its own seed. hypothesis's example
database is kept in the corpus directory, so the next run can reuse the saved examples. In a guided run, edge
coverage determines which cases we try; see `edges`.

When a case fails, we shrink it, rerun it a few times to see how reproducible the failure is, and store it.
The run normally stops there. However, a session with a `learn` method can avoid the same failure in later
cases, so its run continues.
"""

from __future__ import annotations

import random
import sys
import time
import warnings
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis.database import DirectoryBasedExampleDatabase, ExampleDatabase
from hypothesis.errors import UnsatisfiedAssumption
from hypothesis.stateful import RuleBasedStateMachine, run_state_machine_as_test

from .clock import CASE_TIMEOUT, Deadline, OutOfTime
from .edges import Guide
from .failures import (
    Repetition,
    case_file,
    open_session,
    recording_case,
    recover_crashed_cases,
    repeat,
    short_traceback,
    store,
)
from .target import Gone, Session, Target

CASES_PER_ROUND: Final = 100
"""The number of cases per round.

This is small enough that we check the deadline often, but large enough to amortize hypothesis's start-up
cost.
"""

MACHINE_CASES_PER_ROUND: Final = 20
"""The number of cases per round for state machine targets. It is lower because each case has many steps."""

SHRINK_TIMEOUT: Final = 120.0
"""The time limit for shrinking, in seconds.

This is enough for about 40 attempts, even if each attempt has to restart the daemon.
"""

MAX_MACHINE_STEPS: Final = 20

_QUIET: Final = settings(
    deadline=None, suppress_health_check=list(HealthCheck), report_multiple_bugs=False, print_blob=False
)

_TIME_LIMIT_NOTE: Final = "The run reached its time limit before this case was shrunk or repeated."


class NoCoverage(Exception):
    """A coverage-guided run was requested, but the program under test reports no edge coverage."""


@dataclass
class Report:
    """The results of a run."""

    target: str
    cases: int = 0
    seconds: float = 0.0
    failures: list[str] = field(default_factory=list)
    """The names of the stored failures, for `replay`."""
    summary: str = ""
    """Extra statistics that the session reported, as human-readable text. This may be empty."""
    interrupted: bool = False
    """Whether the run was stopped by KeyboardInterrupt."""

    @property
    def rate(self) -> float:
        """Cases per second."""
        return self.cases / self.seconds if self.seconds else 0.0


class _Run:
    """The state of one run of a target."""

    def __init__(
        self,
        target: Target,
        deadline: Deadline,
        max_cases: int | None,
        directory: Path,
        progress: Callable[[Report], None],
        guided: bool,
    ) -> None:
        self.target = target
        self.guided = guided
        self.deadline = deadline
        self.max_cases = max_cases
        self.directory = directory
        self.progress = progress
        self.report = Report(target.name)
        self.failing: tuple[Any, Exception] | None = None
        """The most recent failing case and its error, or None if there is no failure waiting to be stored.

        If hypothesis shrinks the failure, this holds the shrunk case by the time the round ends.
        """
        self._failed: dict[str, Exception] = {}
        self._shrink_until = 0.0
        self._start = time.monotonic()
        self._database = DirectoryBasedExampleDatabase(directory / target.name / "examples")
        self.case_file = case_file(target, directory)
        self.case_file.parent.mkdir(parents=True, exist_ok=True)

    @property
    def over(self) -> bool:
        """Whether the run has reached its time limit or its case limit."""
        done = self.max_cases is not None and self.report.cases >= self.max_cases
        return done or self.deadline.over

    def run_rounds(self, session: Session, seeds: random.Random) -> None:
        """Run cases until we reach the time limit or the case limit.

        If the session has no `learn` method, we also stop at the first failure.
        """
        guide = None
        if self.guided:
            guide = self._guide(session, seeds.getrandbits(32))
        try:
            while not self.over:
                if self._round_fails(session, seeds.getrandbits(32), guide):
                    self._record(session)
                    if not hasattr(session, "learn"):
                        break
                self.progress(self.report)
        finally:
            if summary := getattr(session, "summary", None):
                self.report.summary = summary()

    def _guide(self, session: Session, seed_: int) -> Guide:
        edges = getattr(session, "edges", None)
        if edges is not None:
            edges.take()
        if edges is None or not edges.reached:
            raise NoCoverage(
                f"target {self.target.name} reports no edge coverage; "
                "set COROSYNC to an instrumented daemon, as described in fuzz/README.md"
            )
        return Guide(edges, self.directory / self.target.name / "guided", seed_)

    def _round_fails(self, session: Session, seed_: int, guide: Guide | None) -> bool:
        try:
            self._round(session, seed_, guide)
        except Exception:
            if self.failing is None or self.deadline.interrupted:
                raise
            return True
        return False

    def _round(self, session: Session, seed_: int, guide: Guide | None) -> None:
        self.failing = None
        self._failed.clear()
        examples = CASES_PER_ROUND if self.target.machine is None else MACHINE_CASES_PER_ROUND
        if self.max_cases is not None:
            examples = min(examples, self.max_cases - self.report.cases)
        options = _settings(self.target, examples, self._database)
        if self.target.machine is not None:
            self._machine_round(session, seed_, options)
            return
        unknown_part = getattr(session, "unknown_part", lambda case: case)

        @seed(seed_)
        @settings(options)
        @given(self.target.cases)
        def property_holds(case: Any) -> None:
            if self._failed or not self.over:
                self._check(session, unknown_part(case))

        if guide is None:
            property_holds()
            return
        test: Any = property_holds  # The `hypothesis` attribute is not typed.
        for _ in range(CASES_PER_ROUND):
            if self.over:
                break
            guide.step(test.hypothesis.fuzz_one_input)

    def _machine_round(self, session: Session, seed_: int, options: settings) -> None:
        assert self.target.machine is not None
        cases: list[Any] = []

        def on_error(error: BaseException | None) -> None:
            # hypothesis only raises a failure after shrinking it, and the time may run out before then.
            if cases and isinstance(error, Exception) and not isinstance(error, UnsatisfiedAssumption):
                self._note_failure(cases[0], error)

        def on_complete(case: Any) -> None:
            cases[:] = [case]
            if not self.deadline.interrupted:
                on_error(sys.exception())  # `teardown` runs while a step's error is propagating.
            self._count()
            self.progress(self.report)

        machine: Any = self.target.machine(session, on_complete)
        deadline = self.deadline

        class Machine(machine):  # type: ignore[misc]
            def teardown(self) -> None:
                try:
                    super().teardown()
                except Exception as error:
                    on_error(error)
                    raise
                if deadline.interrupted:
                    raise OutOfTime  # Otherwise, hypothesis would shrink an error that the alarm caused.

        run_machine(Machine, options, seed_)

    def _check(self, session: Session, case: Any) -> None:
        key = repr(case)
        if self._failed:
            # We are shrinking. If this case has already failed, raise the same error without running it
            # again. Otherwise, a race could make it pass, and hypothesis would report it as flaky.
            if key in self._failed:
                self.failing = case, self._failed[key]
                raise self._failed[key]
            if time.monotonic() > self._shrink_until:
                return
        self._count()
        try:
            with recording_case(self.case_file, case), self.deadline.case(CASE_TIMEOUT):
                session.check(case)
        except Exception as error:
            self._note_failure(case, error)
            if not self._failed and not isinstance(error, Gone):
                self._shrink_until = min(time.monotonic() + SHRINK_TIMEOUT, self.deadline.until)
            self._failed[key] = error
            raise
        self.progress(self.report)

    def _note_failure(self, case: Any, error: Exception) -> None:
        """Remember a failure, or raise `OutOfTime` if the time limit has interrupted the case.

        Both hypothesis and the interrupted code can convert `OutOfTime` to another exception.
        """
        if self.deadline.interrupted:
            raise OutOfTime from error
        self.failing = case, error

    def _count(self) -> None:
        self.report.cases += 1
        self.report.seconds = time.monotonic() - self._start

    def _record(self, session: Session) -> None:
        """Call `session.learn` if it exists, measure how reproducible the failure is, and store it."""
        assert self.failing is not None
        case, error = self.failing
        comment = ""
        if learn := getattr(session, "learn", None):
            case, comment = learn(case, self.deadline.until)
            self.failing = case, error
        if isinstance(error, Gone):
            repetition = Repetition(0, 0)
        else:
            repetition = repeat(session, case, self.deadline)
        self._store(case, f"{comment}\n{short_traceback(error)}", repetition)

    def _store(self, case: Any, description: str, repetition: Repetition) -> None:
        self.report.failures.append(store(self.target.name, case, description, repetition, self.directory))
        self.failing = None

    def finish(self) -> Report:
        """Return the report. If the run was cut short while handling a failure, store that failure first."""
        if self.failing:
            case, error = self.failing
            self._store(case, f"{_TIME_LIMIT_NOTE}\n{short_traceback(error)}", Repetition(1, 1))
        self.report.seconds = time.monotonic() - self._start
        return self.report


def fuzz(
    target: Target,
    *,
    minutes: float,
    directory: Path,
    cases: int | None = None,
    first_seed: int | None = None,
    progress: Callable[[Report], None] = lambda report: None,
    guided: bool = False,
) -> Report:
    """Run a target, and return a report. On KeyboardInterrupt, stop early and return the results so far.

    Args:
        target: The target to run.
        minutes: The time limit. A case that has started may run until its own timeout.
        directory: Where the corpus and the failures are stored.
        cases: The maximum number of cases.
        first_seed: The seed from which the seed of each round is derived.
        progress: Called with the current report after each case.
        guided: Whether to use edge coverage to select cases.

    Raises:
        NoCoverage: If `guided` is true, but the program under test is not instrumented.
    """
    deadline = Deadline(minutes * 60)
    run = _Run(target, deadline, cases, directory, progress, guided)
    run.report.failures += recover_crashed_cases(target, directory)
    with warnings.catch_warnings(), deadline.enforced():
        # Failing cases can be very long, and hypothesis warns when it prints one.
        warnings.filterwarnings("ignore", "Generating overly large repr")
        try:
            with open_session(target, directory) as session:
                run.run_rounds(session, random.Random(first_seed))
        except KeyboardInterrupt:
            run.report.interrupted = True
        except BaseException:
            # The interrupted code may have converted `OutOfTime` to any other exception.
            if not deadline.interrupted:
                raise
    return run.finish()


def _settings(target: Target, examples: int, database: ExampleDatabase | None) -> settings:
    phases = [Phase.reuse, Phase.generate]
    if target.shrinks:
        phases.append(Phase.shrink)
    return settings(_QUIET, max_examples=examples, database=database, phases=phases)


def run_examples(target: Target, session: Session, examples: int, seed_: int) -> None:
    """Run a fixed number of cases without a corpus, and let a failure propagate. This is for tests."""
    options = _settings(target, examples, None)
    if target.machine is not None:
        run_machine(target.machine(session, lambda case: None), options, seed_)
        return
    unknown_part = getattr(session, "unknown_part", lambda case: case)
    failed: dict[str, Exception] = {}

    @seed(seed_)
    @settings(options)
    @given(target.cases)
    def property_holds(case: Any) -> None:
        # hypothesis replays failing cases. Re-raise the original error, because a failure that was caused by
        # a race might not happen again.
        key = repr(case)
        if key in failed:
            raise failed[key]
        try:
            session.check(unknown_part(case))
        except Exception as error:
            failed[key] = error
            raise

    property_holds()


def run_machine(machine: type[RuleBasedStateMachine], options: settings, seed_: int) -> None:
    """Run a state machine. If it fails, raise the error from the shrunk example."""
    seed(seed_)(machine)
    run_state_machine_as_test(machine, settings=settings(options, stateful_step_count=MAX_MACHINE_STEPS))
