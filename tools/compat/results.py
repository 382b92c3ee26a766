"""The outcome of each cell, and the page that shows them.

A cell can take an hour, so a run may cover only some cells. Outcomes are stored between runs, and the page
shows the latest outcome of each cell with the commit that was tested. A failed test is retried alone, because
parallel workers on a busy machine can make each other time out.
"""

from __future__ import annotations

import json
import xml.etree.ElementTree as ET
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from .cells import CELLS, EVERYTHING, Cell


@dataclass(frozen=True)
class Versions:
    """What a cell ran with; a text is empty where it does not apply."""

    corosync: str = ""
    libqb: str = ""
    python: str = ""


@dataclass(frozen=True)
class Outcome:
    """What came of one cell."""

    cell: Cell
    versions: Versions = field(default_factory=Versions)
    passed: int = 0
    """Tests that passed beside others."""
    alone: tuple[str, ...] = ()
    """Tests that failed beside others and passed alone."""
    skipped: int = 0
    failures: tuple[str, ...] = ()
    """The tests that failed both times, or could not be run."""
    problem: str = ""
    """Why the cell could not be run; empty where it was."""
    seconds: float = 0.0
    commit: str = ""
    """The commit that was tested."""

    @property
    def good(self) -> bool:
        """Whether tests ran, and each that failed twice is explained."""
        return not self.problem and not self.unexplained and self.passed > 0

    @property
    def unexplained(self) -> list[str]:
        return [failure for failure in self.failures if not self.cell.explanation(failure)]


@dataclass(frozen=True)
class Report:
    """What pytest reported: the ids of the tests that passed and failed, as its command line takes them."""

    passed: tuple[str, ...] = ()
    skipped: int = 0
    failed: tuple[str, ...] = ()


def read(file: Path) -> Report:
    """Read a JUnit report of pytest, of the family xunit1.

    Raises `OSError` or `ParseError` where there is none.
    """
    passed, failed = [], []
    skipped = 0
    for case in ET.parse(file).iter("testcase"):
        name = f"{case.get('file')}::{case.get('name')}"
        if case.find("failure") is not None or case.find("error") is not None:
            failed.append(name)
        elif case.find("skipped") is not None:
            skipped += 1
        else:
            passed.append(name)
    # A test that passes and whose fixture then fails is reported twice.
    return Report(
        tuple(name for name in passed if name not in set(failed)), skipped, tuple(dict.fromkeys(failed))
    )


def store(directory: Path, outcome: Outcome) -> None:
    """Keep an outcome for later tables, in place of the cell's last one."""
    values: dict[str, Any] = asdict(outcome)
    values["cell"] = outcome.cell.name
    (directory / f"{outcome.cell.name}.json").write_text(json.dumps(values, indent=1) + "\n")


def stored(directory: Path) -> list[Outcome]:
    """The last outcome of each cell, in the order of the matrix; a cell that never ran is left out."""
    outcomes = []
    for cell in CELLS:
        file = directory / f"{cell.name}.json"
        if file.exists():
            values = json.loads(file.read_text())
            values["cell"] = cell
            values["versions"] = Versions(**values["versions"])
            for tests in ("alone", "failures"):
                values[tests] = tuple(values.get(tests, ()))
            outcomes.append(Outcome(**values))
    return outcomes


_HEAD = """# Compatibility

This page lists the platforms on which the tests have run, and the commit that they ran on. The library
requires 64-bit Linux and Python 3.11 or newer. `make compat CELLS=NAME`, as root on Debian 12, runs one row
and updates this page.

| name | platform | user | Python | corosync, libqb | tests | passed | on retry | skipped | failed | commit |
|---|---|---|---|---|---|--:|--:|--:|--:|---|
"""

_LEGEND = """Failed tests are retried one at a time; "on retry" counts those that then passed.
The test subsets are listed in `tools/compat/cells.py`. Platforms that are not in the table,
including other kernels and musl, are untested.
"""


def table(outcomes: Iterable[Outcome]) -> str:
    """Return the page: a row for every cell, followed by notes and failures."""
    outcomes = list(outcomes)
    tested = {outcome.cell.name for outcome in outcomes}
    outcomes += [Outcome(cell, problem="untested") for cell in CELLS if cell.name not in tested]
    notes = [note for outcome in outcomes for note in _notes(outcome)]
    return "\n".join([_HEAD + "\n".join(map(_row, outcomes)), "", _LEGEND, *notes, ""])


def _row(outcome: Outcome) -> str:
    cell = outcome.cell
    versions = outcome.versions
    columns = [f"`{cell.name}`", cell.title + (", emulated" if cell.emulator else ""), cell.user.value]
    if outcome.problem:
        columns += ["", "", "untested", "", "", "", "", ""]
    else:
        columns.append(versions.python)
        columns.append(", ".join(filter(None, [versions.corosync, versions.libqb])))
        columns.append("all" if cell.paths == EVERYTHING else "subset")
        columns += map(str, [outcome.passed, len(outcome.alone), outcome.skipped, len(outcome.failures)])
        columns.append(outcome.commit)
    return f"| {' | '.join(columns)} |"


def _notes(outcome: Outcome) -> list[str]:
    cell = outcome.cell
    notes = []
    if cell.note:
        notes.append(cell.note)
    if outcome.problem and outcome.commit:
        notes.append(f"The run failed: {outcome.problem}")
    for test in outcome.failures:
        notes.append(f"`{test}` failed: {cell.explanation(test) or 'cause unknown.'}")
    return [f"- `{cell.name}`: {note}" for note in notes]
