"""What the soak test and the sweep share: the check of the machine, the progress display and the report."""

from __future__ import annotations

import contextlib
import importlib.util
import os
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping
from typing import Protocol

from harness import leftovers, requirements

EXIT_VIOLATION = 1
EXIT_CANNOT_RUN = 2


class Progress(Protocol):
    """The state of a run. Another thread reads it."""

    def fraction_done(self) -> float:
        """Return a number from 0 to 1."""

    def summary(self) -> str:
        """Return a one-line progress summary."""


def prepare_machine(name: str) -> None:
    """Remove the leftovers of earlier runs. Exit if this machine cannot run real daemons."""
    os.environ["PATH"] = os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"])
    if reason := requirements.missing():
        print(f"cannot run {name}: {reason}", file=sys.stderr)
        sys.exit(EXIT_CANNOT_RUN)
    leftovers.reap()


def format_section(title: str, lines: Iterable[str]) -> str:
    """Format a section of a report as Markdown."""
    body = "\n".join(lines) or "none"
    return f"**{title}**\n\n{body}"


def format_list(title: str, items: Iterable[str]) -> str:
    """Format a section with a bullet for each item."""
    return format_section(title, [f"- {item}" for item in items])


def format_values(title: str, values: Mapping[str, object]) -> str:
    """Format a section with a bullet for each value, sorted by name."""
    return format_list(title, [f"{name}: {_format_value(value)}" for name, value in sorted(values.items())])


def _format_value(value: object) -> str:
    return f"{value:,}" if isinstance(value, int) else str(value)


@contextlib.contextmanager
def display(progress: Progress) -> Iterator[None]:
    """Show a progress bar during the block. Without a terminal or rich, print one line per minute."""
    finished = threading.Event()
    thread = threading.Thread(
        target=_print_progress if _is_plain() else _show_progress_bar, args=(progress, finished)
    )
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join()


def _is_plain() -> bool:
    return not sys.stdout.isatty() or importlib.util.find_spec("rich") is None


def _print_progress(progress: Progress, finished: threading.Event) -> None:
    while not finished.wait(60):
        print(f"{progress.fraction_done():.0%}: {progress.summary()}", flush=True)


def _show_progress_bar(progress: Progress, finished: threading.Event) -> None:
    import rich.progress

    columns = [
        rich.progress.TextColumn("{task.description}"),
        rich.progress.BarColumn(),
        rich.progress.TimeElapsedColumn(),
    ]
    with rich.progress.Progress(*columns) as bar:
        task = bar.add_task("", total=1)
        while not finished.wait(0.5):
            bar.update(task, completed=progress.fraction_done(), description=progress.summary())
