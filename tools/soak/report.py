"""The counters of a soak test, its progress display, and its final report."""

from __future__ import annotations

import contextlib
import importlib.util
import platform
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from statistics import median_low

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
        sections: dict[str, Mapping[str, object]] = {
            "Faults": self.faults,
            "Clients": self.counts,
            "Checks": self.checked,
            "Resident memory, from a client's second round to its last": self._growth(),
        }
        lines = [
            f"{self.elapsed / 60:.1f} minutes, {self.rounds} rounds, Python {platform.python_version()}, "
            f"seed {self.seed}; slowest call {self.slowest:.2f} s",
            "",
        ]
        for title, values in sections.items():
            lines += [f"**{title}**", ""]
            lines += [f"- {name}: {_format_value(value)}" for name, value in sorted(values.items())]
            lines.append("")
        lines += ["**Violations**", ""]
        lines += [f"- {violation}" for violation in self.violations] or ["none"]
        return "\n".join(lines)


def _format_value(value: object) -> str:
    return f"{value:,}" if isinstance(value, int) else str(value)


@contextlib.contextmanager
def display(report: Report) -> Iterator[None]:
    """Show a progress bar during the block. Without a terminal or rich, print one line per minute."""
    finished = threading.Event()
    thread = threading.Thread(
        target=_print_progress if _is_plain() else _show_progress_bar, args=(report, finished)
    )
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()


def _is_plain() -> bool:
    return not sys.stdout.isatty() or importlib.util.find_spec("rich") is None


def _print_progress(report: Report, finished: threading.Event) -> None:
    while not finished.wait(60):
        print(f"{report.elapsed / 60:.0f} of {report.minutes:g} minutes: {report.summary()}", flush=True)


def _show_progress_bar(report: Report, finished: threading.Event) -> None:
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

    with Progress(TextColumn("{task.description}"), BarColumn(), TimeElapsedColumn()) as progress:
        task = progress.add_task("soak", total=report.minutes * 60)
        while not finished.wait(0.5):
            progress.update(task, completed=report.elapsed, description=report.summary())
