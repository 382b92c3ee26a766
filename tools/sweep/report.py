"""The results of a sweep, and its report."""

from __future__ import annotations

import platform
import shlex
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median

import votequorum_ipc
from tools.long_run import format_list, format_section, format_values

from .judge import Violation
from .plan import Plan

_LASTING = "lasting"
_BRIEF = "brief"
_UNPREVENTABLE = "unpreventable"


@dataclass(frozen=True)
class Result:
    """The outcome of one trial."""

    plan: Plan
    offset: float | None = None
    """The real time from the transition to the first fault, or None if the fault prevented the transition."""
    violations: list[Violation] = field(default_factory=list)
    error: str = ""
    """Why the trial could not be completed."""

    @property
    def verdict(self) -> str:
        """The class of the worst violation, or "" if there is none."""
        preventable = [violation for violation in self.violations if violation.window is None]
        if any(violation.is_lasting for violation in preventable):
            return _LASTING
        if preventable:
            return _BRIEF
        return _UNPREVENTABLE if self.violations else ""

    @property
    def is_lasting(self) -> bool:
        return self.verdict == _LASTING

    @property
    def is_preventable(self) -> bool:
        return self.verdict in (_LASTING, _BRIEF)

    def describe(self) -> str:
        """Return the violations or the error, and on a second line the options that repeat the trial."""
        findings = [self.error] if self.error else map(_describe_violation, self.violations)
        return f"{self.plan.name}: {'; '.join(findings)}\n  `--plan {shlex.quote(self.plan.to_json())}`"


@dataclass
class Report:
    """The accumulated results of a sweep."""

    seed: int
    planned: int
    """The number of trials, including the follow-ups that are known so far."""
    started_at: float = field(default_factory=time.monotonic)
    results: list[Result] = field(default_factory=list)

    @property
    def has_failed(self) -> bool:
        return any(result.error or result.is_preventable for result in self.results)

    def fraction_done(self) -> float:
        return len(self.results) / self.planned

    def summary(self) -> str:
        """Return a one-line progress summary."""
        verdicts = Counter(result.verdict for result in self.results)
        errors = sum(bool(result.error) for result in self.results)
        return (
            f"{len(self.results):,} of {self.planned:,} trials: {verdicts[_LASTING]} lasting, "
            f"{verdicts[_BRIEF]} brief, {verdicts[_UNPREVENTABLE]} unpreventable, {errors} incomplete"
        )

    def text(self) -> str:
        """Format the report as Markdown."""
        completed = [result for result in self.results if not result.error]
        sections = [
            f"{(time.monotonic() - self.started_at) / 60:.1f} minutes, Python {platform.python_version()}, "
            f"seed {self.seed}, {Path(votequorum_ipc.__file__).parent}; {self.summary()}",
            format_section("Completed trials", _table(completed)),
            format_values("Setups", Counter(result.plan.setup_name for result in completed)),
            self._listing("Lasting violations", lambda result: result.verdict == _LASTING),
            self._listing("Brief violations", lambda result: result.verdict == _BRIEF),
            self._listing("Incomplete trials", lambda result: bool(result.error)),
            format_values("Trials with a cause that no client can prevent", self._count_windows()),
            self._listing("Unpreventable violations", lambda result: result.verdict == _UNPREVENTABLE),
        ]
        return "\n\n".join(sections)

    def _count_windows(self) -> Counter[str]:
        counts: Counter[str] = Counter()
        for result in self.results:
            counts.update({violation.window for violation in result.violations if violation.window})
        return counts

    def _listing(self, title: str, includes: Callable[[Result], bool]) -> str:
        return format_list(title, [result.describe() for result in self.results if includes(result)])


def _describe_violation(violation: Violation) -> str:
    text = f"{_LASTING if violation.is_lasting else _BRIEF} {violation.kind} ({violation.detail})"
    return f"{text} because {violation.window}" if violation.window else text


def _table(results: list[Result]) -> Iterator[str]:
    """Yield a row for each transition, with how far the first faults missed their offsets.

    A late fault after a transition indicates a busy machine. A fault before it can also delay the transition.
    """
    groups: defaultdict[str, list[Result]] = defaultdict(list)
    for result in results:
        groups[f"{result.plan.program} {result.plan.transition}"].append(result)
    yield "| transition | trials | lasting | brief | unpreventable | median miss before | median miss after |"
    yield "|---|--:|--:|--:|--:|--:|--:|"
    for name, group in sorted(groups.items()):
        verdicts = Counter(result.verdict for result in group)
        counts = [len(group), verdicts[_LASTING], verdicts[_BRIEF], verdicts[_UNPREVENTABLE]]
        before = _median_miss([result for result in group if result.plan.offset < 0])
        after = _median_miss([result for result in group if result.plan.offset >= 0])
        yield f"| {name} | {' | '.join(map(str, counts))} | {before} | {after} |"


def _median_miss(results: list[Result]) -> str:
    misses = [result.offset - result.plan.offset for result in results if result.offset is not None]
    return f"{1000 * median(misses):+.0f} ms" if misses else ""
