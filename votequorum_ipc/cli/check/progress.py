"""Show the progress of a search on the terminal."""

from __future__ import annotations

import sys
from typing import Final

import click

from ...check import Progress
from ...check.report import title
from ..common import printable

_ERASE_LINE: Final = "\r\033[K"


def show_status(text: str) -> None:
    """If stderr is a terminal, replace the status line with `text`. An empty string clears the line."""
    if sys.stderr.isatty():
        click.echo(_ERASE_LINE + text, nl=False, err=True)


class ProgressPrinter:
    """A progress callback that updates the status line and prints each finding immediately."""

    def __init__(self) -> None:
        self._printed: set[str] = set()

    def __call__(self, progress: Progress) -> None:
        for name, detail in progress.found:
            if name not in self._printed:
                self._printed.add(name)
                show_status(f"{printable(title(name))}: {printable(detail)}\n")
        show_status(
            f"found {progress.states} situations to check in {progress.seconds:.0f} s, "
            f"{progress.waiting} to go; press Ctrl-C for partial results"
        )
