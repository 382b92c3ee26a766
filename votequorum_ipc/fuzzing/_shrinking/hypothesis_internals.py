"""The internals of hypothesis that the checks use, all of them optional.

hypothesis has no public way to tell whether a test case is the one that it will report, to see that a test's
own assertion has failed, to limit the time for shrinking, or to extend a deadline. If a release lacks one of
these internals, the checks still find and report failures, but shrinking can take as long as hypothesis
allows, and waiting for another test counts toward a deadline.
"""

from __future__ import annotations

import contextlib
import inspect
from dataclasses import dataclass
from typing import Any, Final

from hypothesis import currently_in_test_context

_CHANGED_INTERNALS: Final = (ImportError, AttributeError, TypeError)
"""The errors that mean that an internal is missing, or has another signature."""


@dataclass(frozen=True)
class EngineCase:
    """One call of a test function by hypothesis."""

    runner: Any
    """The object that generates and shrinks the cases. Each invocation of a test has its own."""
    is_final: bool
    """Whether hypothesis is repeating a failure in order to report it."""
    data: Any
    """hypothesis's record of the case, which gets the outcome when the test function has returned."""

    @property
    def has_failed(self) -> bool:
        return getattr(self.data, "interesting_origin", None) is not None

    def stop_shrinking(self) -> None:
        """Make hypothesis report its smallest failure when this case has finished.

        Rejecting all further cases would not do: hypothesis can spend minutes on generating them, and reports
        `Flaky` instead of the failure if it repeats a case that had another outcome before.
        """

        def exit_instead(*arguments: Any, **options: Any) -> Any:
            with contextlib.suppress(*_CHANGED_INTERNALS):
                from hypothesis.internal.conjecture.engine import ExitReason

                self.runner.exit_with(ExitReason.very_slow_shrinking)
            return type(self.runner).test_function(self.runner, *arguments, **options)

        # This only affects the runner of the current test.
        with contextlib.suppress(*_CHANGED_INTERNALS):
            self.runner.test_function = exit_instead


def current_case() -> EngineCase | None:
    """Return the generated case that is running, or None if there is none or we can't tell."""
    if not currently_in_test_context():
        return None
    runner = _current_runner()
    if runner is None:
        return None
    try:
        from hypothesis.control import current_build_context

        context = current_build_context()
        return EngineCase(runner, context.is_final, context.data)
    except _CHANGED_INTERNALS:
        return None


def _current_runner() -> object | None:
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_name == "run_engine":
            return frame.f_locals.get("runner")
        frame = frame.f_back
    return None


def extend_case_deadline(seconds: float) -> None:
    """Keep some of the current case's time from counting toward hypothesis's `deadline` setting."""
    if not currently_in_test_context():
        return
    with contextlib.suppress(*_CHANGED_INTERNALS):
        from hypothesis.control import current_build_context

        # hypothesis exempts the time for generating data. Its health checks would then find that too slow.
        times = current_build_context().data.draw_times
        times["generate:wait"] = times.get("generate:wait", 0.0) + seconds
        if case := current_case():
            case.runner.health_check_state = None


def format_case(case: object) -> str:
    """Return a case as a Python expression, laid out as hypothesis would print it if possible."""
    try:
        from hypothesis.vendor.pretty import pretty
    except ImportError:
        return repr(case)
    return str(pretty(case))
