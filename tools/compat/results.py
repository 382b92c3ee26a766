"""The outcome of each cell, and the page that shows them.

A cell can take an hour, so a run may cover only some cells. The page shows each cell's latest outcome, with
the version of this library that was tested. Outcomes are stored between runs, but not committed, so a cell
without a stored outcome keeps the lines that it has on the page.

A failed test is run again alone, to show whether the load of the parallel workers is the cause. It counts as
a failure either way.
"""

from __future__ import annotations

import json
import xml.etree.ElementTree as ET
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from .cells import ALL_TESTS, CELLS, Cell, User


@dataclass(frozen=True)
class Versions:
    """The software versions that a cell tested. A version is empty if it is unknown."""

    corosync: str = ""
    libqb: str = ""
    python: str = ""


@dataclass(frozen=True)
class Outcome:
    """The result of running one cell."""

    cell: Cell
    versions: Versions = field(default_factory=Versions)
    passed: int = 0
    """The number of tests that passed on the first attempt."""
    alone: tuple[str, ...] = ()
    """The tests that failed in the parallel run, but passed when they were retried alone."""
    skipped: int = 0
    failures: tuple[str, ...] = ()
    """The tests that failed both times, or could not be run."""
    problem: str = ""
    """Why the cell could not be run, or why its run proves nothing. Otherwise empty."""
    seconds: float = 0.0
    commit: str = ""
    """The commit that was tested."""
    library_version: str = ""
    """The version of this library that was tested."""

    @property
    def succeeded(self) -> bool:
        """Whether at least one test passed and none failed."""
        return self.passed > 0 and not (self.problem or self.failures or self.alone)


@dataclass(frozen=True)
class Report:
    """The results of a pytest run. Tests are identified by their node ids."""

    passed: tuple[str, ...] = ()
    skipped: int = 0
    failed: tuple[str, ...] = ()
    used_corosync: bool = False
    """Whether a test passed against a real corosync."""


def read(file: Path) -> Report:
    """Read a JUnit report that pytest wrote in the xunit1 format.

    Raises `OSError` if the file is missing, or `ParseError` if it is malformed.
    """
    passed, failed = [], []
    skipped = 0
    used_corosync = False
    for case in ET.parse(file).iter("testcase"):
        name = f"{case.get('file')}::{case.get('name')}"
        if case.find("failure") is not None or case.find("error") is not None:
            failed.append(name)
        elif case.find("skipped") is not None:
            skipped += 1
        else:
            passed.append(name)
            if case.find("properties/property[@name='corosync']") is not None:
                used_corosync = True
    # If a test passes but its teardown fails, pytest reports the test twice.
    passed = [name for name in passed if name not in failed]
    return Report(tuple(passed), skipped, tuple(dict.fromkeys(failed)), used_corosync)


def missing_evidence(cell: Cell, versions: Versions, report: Report) -> str:
    """Return why a run without failures doesn't show that the cell works, or an empty string."""
    if report.failed:
        return ""
    if not report.passed:
        return f"no test passed ({report.skipped} skipped)"
    # Root without namespaces cannot start corosync, as the note of its cell says.
    if versions.corosync and not report.used_corosync and cell.user is not User.CONFINED_ROOT:
        return f"no test used corosync ({len(report.passed)} passed, {report.skipped} skipped)"
    return ""


def store(directory: Path, outcome: Outcome) -> None:
    """Save an outcome, replacing the previous outcome of the same cell."""
    values: dict[str, Any] = asdict(outcome)
    values["cell"] = outcome.cell.name
    (directory / f"{outcome.cell.name}.json").write_text(json.dumps(values, indent=1) + "\n")


def stored(directory: Path) -> list[Outcome]:
    """Return the latest outcome of each cell that has been run, in the order of `CELLS`."""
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


_HEAD = """| platform | user | Python | corosync, libqb | result | library | name |
|---|---|---|---|---|---|---|
"""

_BEGIN, _END = "<!-- compat -->\n", "<!-- /compat -->"


def update_page(page: Path, text: str) -> None:
    """Replace the part of a page that is between the two markers."""
    before, rest = page.read_text().split(_BEGIN)
    _, after = rest.split(_END)
    page.write_text(before + _BEGIN + text + _END + after)


def table(outcomes: Iterable[Outcome], previous: str = "") -> str:
    """Return a row for every cell, followed by notes and failures.

    A cell without an outcome keeps its row and notes from `previous`, the text of the existing page.
    """
    by_cell = {outcome.cell: outcome for outcome in outcomes}
    previous_lines = previous.splitlines()
    rows = []
    notes = []
    for cell in CELLS:
        outcome = by_cell.get(cell)
        previous_rows = [line for line in previous_lines if line.endswith(f"| `{cell.name}` |")]
        if outcome is None and previous_rows:
            rows += previous_rows
            notes += [line for line in previous_lines if line.startswith(f"- `{cell.name}`: ")]
        else:
            outcome = outcome or Outcome(cell, problem="untested")
            rows.append(_row(outcome))
            notes += _notes(outcome)
    return "\n".join([_HEAD + "\n".join(rows), "", *notes, ""])


def _row(outcome: Outcome) -> str:
    cell = outcome.cell
    versions = outcome.versions
    columns = [cell.title + (", emulated" if cell.emulated else ""), cell.user.value]
    if outcome.problem:
        columns += ["", "", "untested", ""]
    else:
        columns.append(versions.python)
        columns.append(", ".join(filter(None, [versions.corosync, versions.libqb])))
        columns.append(_result(outcome))
        columns.append(outcome.library_version)
    columns.append(f"`{cell.name}`")
    return f"| {' | '.join(columns)} |"


def _result(outcome: Outcome) -> str:
    subject = "the test suite" if outcome.cell.paths == ALL_TESTS else "a subset"
    if outcome.failures or outcome.alone:
        return f"{subject} has failures; see below"
    return f"{subject} passes"


def _notes(outcome: Outcome) -> list[str]:
    cell = outcome.cell
    notes = []
    if cell.note:
        notes.append(cell.note)
    if outcome.problem and outcome.commit:
        notes.append(f"The run failed: {outcome.problem}")
    for test in outcome.failures:
        notes.append(f"`{test}` failed.")
    for test in outcome.alone:
        notes.append(f"`{test}` failed, but passed when it ran alone.")
    return [f"- `{cell.name}`: {note}" for note in notes]
