"""The counters of a soak test, and its final report."""

from __future__ import annotations

import platform
import time
from collections import Counter
from dataclasses import dataclass, field
from statistics import median_low

from tools.long_run import format_list, format_values

REQUIRED_ACTIVITIES = ("getinfo responses", "getquorate responses", "events", "quorum changes", "polls")
"""The clients' counters that must not stay at zero. A call that always fails breaks no other invariant."""


@dataclass
class Report:
    """The accumulated results of a soak test."""

    minutes: float
    seed: int
    started_at: float = field(default_factory=time.monotonic)
    rounds: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)
    checked: Counter[str] = field(default_factory=Counter)
    memory: dict[str, list[int]] = field(default_factory=dict)
    """The resident memory of each client process after each of its rounds, in KiB."""
    slowest: float = 0.0
    """The duration of the slowest successful call, in seconds."""
    violations: list[str] = field(default_factory=list)

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self.started_at

    def missing_activities(self) -> list[str]:
        """Return the required activities that no client has reported."""
        return [name for name in REQUIRED_ACTIVITIES if not self.counts[name]]

    def fraction_done(self) -> float:
        return min(1, self.elapsed / (60 * self.minutes)) if self.minutes else 1

    def summary(self) -> str:
        """Return a one-line progress summary."""
        return (
            f"round {self.rounds}, {self.faults.total()} faults, {self.counts['calls completed']:,} calls, "
            f"{self.counts['events']:,} events, {self.checked['histories']:,} histories, "
            f"{len(self.violations)} violations"
        )

    def _growth(self) -> dict[str, str]:
        kept = [sizes for sizes in self.memory.values() if len(sizes) > 1]
        if not kept:
            return {}
        growth = sorted(sizes[-1] - sizes[1] for sizes in kept)
        longest = max(kept, key=len)
        return {
            "clients": f"{len(kept)}",
            "growth": f"median {median_low(growth):,} KiB, maximum {growth[-1]:,} KiB",
            "longest-lived client": f"{len(longest)} rounds, {longest[1]:,} to {longest[-1]:,} KiB",
        }

    def text(self) -> str:
        """Format the report as Markdown."""
        sections = [
            f"{self.elapsed / 60:.1f} minutes, {self.rounds} rounds, Python {platform.python_version()}, "
            f"seed {self.seed}; slowest call {self.slowest:.2f} s",
            format_values("Faults", self.faults),
            format_values("Clients", self.counts),
            format_values("Checks", self.checked),
            format_values("Resident memory, from a client's second round to its last", self._growth()),
            format_list("Violations", self.violations),
        ]
        return "\n\n".join(sections)
