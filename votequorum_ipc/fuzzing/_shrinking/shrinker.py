"""Shrink a failure by simplifying its attack or script, instead of the choices behind it.

hypothesis needs hundreds of runs to shrink the choices, and `simplify` needs a few dozen. For each attempt,
we run the whole test again with the same choices, but its strategy returns a substitute. The test's filters,
setup and own assertions therefore apply as usual. The last substitute that has failed stays in place for
hypothesis's final run, so that is the case that it reports.

If the test has also made choices of its own, such as a second argument, we leave the failure to hypothesis.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ...strategies.substitution import substitute
from .hypothesis_internals import FailedCase, current_case
from .simplify import Case, can_simplify, simplest


class Shrinker:
    """Shrinks the failures of one invocation of a hypothesis test."""

    def __init__(self, runner: object, is_overdue: Callable[[], bool]) -> None:
        self._runner = runner
        self._is_overdue = is_overdue
        self._substitutes: dict[str, Case] = {}
        """The substitute for each generated case, by its `repr`."""
        self._drawn: list[tuple[Case, range]] = []
        """The cases that the latest run has generated, and the positions of their choices."""

    def shrink(self, failure: FailedCase) -> bool:
        """Shrink a failure, or return False to leave it to hypothesis."""
        substitute.set(self._substitute)
        if not self._fails_again(failure):
            return False
        cases = [case for case, _ in self._drawn]
        our_choices = {position for _, positions in self._drawn for position in positions}
        if not cases or len(our_choices) != failure.choice_count or not all(map(can_simplify, cases)):
            return False
        if not failure.store_as_unshrunk():
            return False
        for case in reversed(cases):  # A filter has discarded all but the last.
            self._substitutes[repr(case)] = self._simplest(case, failure)
        return True

    def _simplest(self, original: Case, failure: FailedCase) -> Any:
        original_key = repr(original)
        results = {original_key: True}

        def fails(case: Case) -> bool:
            key = repr(case)
            if key not in results and not self._is_overdue():
                self._substitutes[original_key] = case
                results[key] = self._fails_again(failure)
            return results.get(key, False)

        return simplest(original, fails)

    def _fails_again(self, failure: FailedCase) -> bool:
        self._drawn.clear()
        return failure.fails_again()

    def _substitute(self, generate: Callable[[], Case], earlier_choices: int) -> Case:
        test_case = current_case()
        if test_case is None or test_case.runner is not self._runner:
            return generate()  # Our test has ended.
        start = test_case.choice_count - earlier_choices
        case = generate()
        self._drawn.append((case, range(start, test_case.choice_count)))
        return self._substitutes.get(repr(case), case)
