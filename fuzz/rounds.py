"""The three ways to generate cases: from a strategy, with a state machine, or guided by edge coverage.

Each is a function that runs one hypothesis test, which we call a round. If a case fails, the function raises,
and the checker holds the failure.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis.database import ExampleDatabase
from hypothesis.stateful import run_state_machine_as_test

from .case_code import as_code
from .checker import Checker
from .edges import Guide
from .sessions import Hooks
from .target import Target

CASES_PER_ROUND: Final = 100
"""The number of cases per round. This is large enough to amortize hypothesis's start-up cost."""

MACHINE_CASES_PER_ROUND: Final = 20
"""The number of cases per round for state machine targets. It is lower because each case has many steps."""

MAX_MACHINE_STEPS: Final = 20


@dataclass(frozen=True)
class Round:
    """The parameters of a round."""

    seed: int
    cases: int
    database: ExampleDatabase | None = None
    """Where hypothesis saves failing cases."""
    phase: Phase = Phase.generate
    """With `Phase.reuse`, the cases come from the database instead of the seed."""


@dataclass(frozen=True)
class Mode:
    """A way to generate cases."""

    run_round: Callable[[Checker, Round], None]
    cases_per_round: int = CASES_PER_ROUND


def choose_mode(target: Target, guide: Guide | None = None) -> Mode:
    """Return the mode for a target. A state machine can't be guided."""
    if target.machine is not None:
        return Mode(_machine_round, MACHINE_CASES_PER_ROUND)
    if guide is not None:
        return Mode(lambda checker, round_: _guided_round(checker, round_, guide))
    return Mode(_random_round)


def _random_round(checker: Checker, round_: Round) -> None:
    test = property_test(checker, round_)
    test()


def _guided_round(checker: Checker, round_: Round, guide: Guide) -> None:
    test = property_test(checker, round_)
    for _ in range(round_.cases):
        guide.step(test.hypothesis.fuzz_one_input)


def _machine_round(checker: Checker, round_: Round) -> None:
    assert checker.target.machine is not None
    completed: list[tuple[Any, str]] = []

    def on_complete(case: Any) -> None:
        code = as_code(case)
        completed.append((case, code))
        # Note a step's error now, because the time may run out during the rest of `teardown`.
        checker.note(case, code, sys.exception())

    def conclude(error: BaseException | None) -> None:
        if completed:
            case, code = completed.pop()
            checker.note(case, code, error)
        checker.conclude(error)

    machine: Any = checker.target.machine(checker.session, on_complete)

    @seed(round_.seed)
    class Machine(machine):
        def __init__(self) -> None:
            try:
                super().__init__()
            except BaseException as error:
                conclude(error)

        def teardown(self) -> None:
            try:
                super().teardown()
            except BaseException as error:
                conclude(error)
            else:
                conclude(sys.exception())  # `teardown` runs while a step's error is propagating.

    run_state_machine_as_test(Machine, settings=_settings(checker.target, round_))


def property_test(checker: Checker, round_: Round) -> Any:
    """Return a hypothesis test that checks cases from the target's strategy."""
    unknown_part = Hooks.of(checker.session).unknown_part

    @_settings(checker.target, round_)  # This must be the outer decorator: `seed` turns the database off.
    @seed(round_.seed)
    @given(checker.target.cases)
    def property_holds(case: Any) -> None:
        checker.check(unknown_part(case))

    return property_holds


def _settings(target: Target, round_: Round) -> settings:
    phases = [round_.phase]
    if target.shrinks:
        phases.append(Phase.shrink)
    return settings(
        max_examples=round_.cases,
        stateful_step_count=MAX_MACHINE_STEPS,
        phases=phases,
        database=round_.database,
        derandomize=False,  # hypothesis's profile for CI sets this, which excludes a database.
        deadline=None,
        suppress_health_check=list(HealthCheck),
        report_multiple_bugs=False,
        print_blob=False,
    )
