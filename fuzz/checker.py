"""Run cases within their timeout, count them, and remember the ones that failed."""

from __future__ import annotations

import contextlib
import inspect
import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from hypothesis import Phase, example, given, reject, settings
from hypothesis import strategies as st

from .case_code import as_code, can_rebuild
from .clock import CASE_TIMEOUT, Deadline, OutOfTime
from .outcomes import Outcome, classify
from .target import NotCheckable, Session, Target

SHRINK_TIMEOUT: Final = 120.0
"""The time limit for shrinking, in seconds.

This is enough for about 40 attempts, even if each attempt has to restart the daemon.
"""


@dataclass(frozen=True)
class Failure:
    """A failing case."""

    case: Any
    code: str
    """The case as it was generated. The session may have modified `case` since then."""
    error: BaseException


class Checker:
    """Checks cases with one session.

    Args:
        case_file: Where to keep the current case, so that a crash of the process doesn't lose it.
        on_count: Called after each case that counts.

    Attributes:
        count: The number of cases that have passed or failed.
        failure: The most recent failure. After hypothesis has shrunk a failure, this is the smallest one.
    """

    def __init__(
        self,
        target: Target,
        session: Session,
        deadline: Deadline,
        case_file: Path | None = None,
        on_count: Callable[[], None] = lambda: None,
    ) -> None:
        self.target = target
        self.session = session
        self.deadline = deadline
        self.count = 0
        self.failure: Failure | None = None
        self._case_file = case_file
        self._on_count = on_count
        self._errors: dict[str, BaseException] = {}
        self._shrink_until = math.inf

    def check(self, case: Any) -> None:
        """Check a generated case. This is the body of a hypothesis test."""
        if self.failure is None and self.deadline.over:
            raise OutOfTime
        code = as_code(case)
        if code in self._errors:
            # If we ran the case again, a race could make it pass, and hypothesis would report it as flaky.
            self.failure = Failure(case, code, self._errors[code])
            _report_to_hypothesis(self.failure.error)
        elif time.monotonic() < self._shrink_until:
            with self._recording(code):
                error = self._run(case)
            self.note(case, code, error)
            self.conclude(error)

    def note(self, case: Any, code: str, error: BaseException | None) -> None:
        """Remember a case if it has failed."""
        outcome = classify(error)
        if error is None or not outcome.is_failure:
            return
        if self.deadline.interrupted or self.deadline.missed_ctrl_c:
            return  # That may have caused the error.
        if outcome is Outcome.GONE:
            self._shrink_until = -math.inf
        elif self.failure is None:
            self._shrink_until = min(time.monotonic() + SHRINK_TIMEOUT, self.deadline.until)
        self.failure = Failure(case, code, error)
        if can_rebuild(code, self.target):  # Otherwise, different cases may have the same code.
            self._errors[code] = error

    def conclude(self, error: BaseException | None) -> None:
        """Count a case that has ended with `error`, and raise unless it has passed."""
        self.raise_if_stopped(error)
        if classify(error).is_verdict:
            self.count += 1
            self._on_count()
        if error is not None:
            _report_to_hypothesis(error)

    def forget_failures(self) -> None:
        """Prepare to look for another failure."""
        self.failure = None
        self._errors.clear()
        self._shrink_until = math.inf

    def rerun(self, case: Any) -> BaseException | None:
        """Run a case without counting it. Return the exception with which it failed or was rejected."""
        error = None

        # `assume`, `note`, `event` and `target` only work inside a hypothesis test.
        @settings(phases=[Phase.explicit], deadline=None, database=None)
        @example(None)
        @given(st.none())
        def run_once(_: None) -> None:
            nonlocal error
            error = self._run(case)

        run_once()
        self.raise_if_stopped(error)
        return error

    def raise_if_stopped(self, error: BaseException | None) -> None:
        """Raise if Ctrl-C, the time limit or hypothesis has stopped the code that ended with `error`."""
        outcome = classify(error)
        if outcome is Outcome.INTERRUPTED or self.deadline.missed_ctrl_c:
            raise KeyboardInterrupt from error
        if self.deadline.interrupted:
            # The interrupted code may have suppressed `OutOfTime`, or converted it to another exception.
            raise OutOfTime from error
        if error is not None and outcome is Outcome.ABORTED:
            raise error

    def _run(self, case: Any) -> BaseException | None:
        try:
            with self.deadline.case(CASE_TIMEOUT):
                _require_finished(self.session.check(case))
        except BaseException as error:
            return error
        return None

    @contextlib.contextmanager
    def _recording(self, code: str) -> Iterator[None]:
        if self._case_file is None:
            yield
            return
        try:
            self._case_file.write_text(f"{code}\n", errors="backslashreplace")
            yield
        finally:
            self._case_file.unlink(missing_ok=True)


def _report_to_hypothesis(error: BaseException) -> None:
    """Raise a rejection or a failure in a form that hypothesis recognizes."""
    if classify(error) is Outcome.REJECTED:
        reject()
    if isinstance(error, Exception):
        raise error
    raise AssertionError(repr(error)) from error


def _require_finished(result: object) -> None:
    """Raise `NotCheckable` if `check` has returned its work instead of doing it."""
    if inspect.iscoroutine(result):
        result.close()  # Avoid the warning that it was never awaited.
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise NotCheckable(
            f"check returned an object of type {type(result).__name__}, which would never run; "
            "make it a plain function, and call trio.run or asyncio.run in it for async code"
        )
