"""The report must show each violation, and only pass those that no client can prevent."""

import pytest

from .judge import Kind, Violation
from .plan import draw_plans
from .report import Report, Result
from .windows import Window

(PLAN,) = draw_plans(1, 1, ["yes"], ["lease-3"])
LASTING = Violation(Kind.SPLIT, "lasts", is_lasting=True)
BRIEF = Violation(Kind.SPLIT, "ends", is_lasting=False)
RELOAD = Violation(Kind.SPLIT, "reloaded", is_lasting=True, window=Window.RELOAD)


@pytest.mark.parametrize(
    ("violations", "counts", "has_failed"),
    [
        ([], "0 | 0 | 0", False),
        ([BRIEF, LASTING], "1 | 0 | 0", True),
        ([RELOAD, BRIEF], "0 | 1 | 0", True),
        ([RELOAD], "0 | 0 | 1", False),
    ],
)
def test_trial_counts_as_its_worst_violation(violations, counts, has_failed):
    report = Report(seed=1, planned=1, results=[Result(PLAN, 0.1, violations)])
    assert f"| device yes | 1 | {counts} |" in report.text()
    assert all(violation.detail in report.text() for violation in violations)
    assert report.has_failed == has_failed


def test_incomplete_trial_is_not_counted():
    report = Report(seed=1, planned=1, results=[Result(PLAN, error="no cluster")])
    assert "| device yes |" not in report.text()
    assert "no cluster" in report.text()
    assert report.has_failed
