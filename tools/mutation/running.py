"""Runs pytest in a sandbox, on a copy of the source tree, so that mutants never touch the working tree.

The copy contains the files that git doesn't ignore. The tests first run on modules that are rewritten like
mutants, but have no mutation. That run must pass, or every mutant would count as killed. It also determines
the timeouts, and shows which tests execute each line. A mutant gets those tests first. If they pass, it gets
all tests, because we don't see the lines that run in a subprocess or behind a cache.

Load on the machine can cause a timeout too. A run that times out is therefore repeated with longer timeouts,
and the mutant only counts as killed if that run fails or times out as well.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from importlib.util import cache_from_source
from pathlib import Path
from typing import Final

import pytest

from . import sandbox
from .operators import Mutant, rewrite
from .plugin import PROFILE_FILE, SELECTION_FILE
from .sandbox import ROOT

PACKAGE: Final = "votequorum_ipc"

_SLOWDOWN: Final = 3
"""How many times as long as in the baseline the tests may take."""
_RECHECK_SLOWDOWN: Final = 10

_TIMEOUT_BANNER: Final = "+ Timeout +"
"""pytest-timeout prints this, and then exits with the same status as for a failed test."""

_SOURCE_TEXT_TESTS: Final = (
    "tests/ipc/test_boundary.py",
    "tests/blocking/test_handle.py::test_generated_clients_are_up_to_date",
)
"""Tests that depend on a module's comments or formatting, which a mutant loses."""

# Without --assert=plain, pytest would rewrite all of hypothesis for each mutant: its cache is read-only.
_PYTEST: Final = (
    sys.executable,
    "-m",
    "pytest",
    "-xq",
    "--assert=plain",
    "-pno:cacheprovider",
    "-ptools.mutation.plugin",
    *(f"--deselect={test}" for test in _SOURCE_TEXT_TESTS),
)


class Outcome(Enum):
    """The outcome of a mutant."""

    KILLED = "killed"
    TIMED_OUT = "timed out"
    SURVIVED = "survived"


class BaselineError(Exception):
    """The tests fail without a mutation, or the sandbox cannot be created."""


@dataclass(frozen=True)
class Baseline:
    """The measurements from a run without a mutant. Durations are in seconds."""

    tests: Sequence[str]
    total_duration: float
    durations: Mapping[str, float]
    """The duration of each test."""
    lines: Mapping[str, Mapping[str, list[str]]]
    """The tests that execute each line, by file and line number in the rewritten module."""

    def likely_killers(self, module: str, line: int) -> list[str]:
        """Return the tests that execute a line, or else any part of its module. The fastest come first."""
        lines = self.lines[f"{PACKAGE}/{module}"]
        tests = self.durations.keys() & lines.get(str(line), [])
        if not tests:
            tests = self.durations.keys() & set().union(*lines.values())
        return sorted(tests, key=self.durations.__getitem__)


class SourceCopy:
    """A temporary copy of the source tree."""

    def __init__(self, directory: Path) -> None:
        self._root = directory / "tree"
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        listed = subprocess.run(command, cwd=ROOT, check=True, capture_output=True).stdout
        for name in filter(None, listed.decode().split("\0")):
            if (ROOT / name).is_file():
                target = self._root / name
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(ROOT / name, target)

    def source(self, module: str) -> str:
        """Return the unmodified source code of a module."""
        return (self._root / PACKAGE / module).read_text()

    def baseline(self, modules: Sequence[str], tests: Sequence[str]) -> Baseline:
        """Run the tests without a mutant, or raise `BaselineError`. This also fills the bytecode caches."""
        options = [f"--profile-lines={PACKAGE}/{module}" for module in modules]
        started_at = time.monotonic()
        with self._replaced({module: rewrite(self.source(module)) for module in modules}):
            result = sandbox.run(["env", "PYTHONDONTWRITEBYTECODE=", *_PYTEST, *options, *tests], self._root)
        if result.returncode != pytest.ExitCode.OK:
            raise BaselineError(
                f"pytest {' '.join(tests)} failed without a mutation:\n{result.stdout}\n"
                "If a test depends on comments or formatting, list it in tools/mutation/running.py."
            )
        profile = json.loads((self._root / PROFILE_FILE).read_text())
        return Baseline(tests, time.monotonic() - started_at, profile["durations"], profile["lines"])

    def outcome(self, module: str, mutant: Mutant, baseline: Baseline, *, quick: bool = False) -> Outcome:
        """Run the tests on a mutant. With `quick`, only run its likely killers, if it has any."""
        with self._replaced({module: mutant.source}):
            if likely := baseline.likely_killers(module, mutant.rewritten_line):
                (self._root / SELECTION_FILE).write_text(json.dumps(likely))
                files = sorted({test.partition("::")[0] for test in likely})
                outcome = self._pytest(["--selected", *files], baseline)
                if quick or outcome is not Outcome.SURVIVED:
                    return outcome
            return self._pytest(baseline.tests, baseline)

    @contextmanager
    def _replaced(self, sources: Mapping[str, str]) -> Iterator[None]:
        originals = {module: self.source(module) for module in sources}
        try:
            for module, source in sources.items():
                self._write(module, source)
            yield
        finally:
            for module, source in originals.items():
                self._write(module, source)

    def _write(self, module: str, source: str) -> None:
        file = self._root / PACKAGE / module
        file.write_text(source)
        # Python would reuse the bytecode of another mutant of the same size from the same second.
        Path(cache_from_source(str(file))).unlink(missing_ok=True)

    def _pytest(self, arguments: Sequence[str], baseline: Baseline) -> Outcome:
        outcome = self._pytest_once(arguments, baseline, _SLOWDOWN)
        if outcome is Outcome.TIMED_OUT:
            outcome = self._pytest_once(arguments, baseline, _RECHECK_SLOWDOWN)
        return outcome

    def _pytest_once(self, arguments: Sequence[str], baseline: Baseline, slowdown: int) -> Outcome:
        test_timeout = _timeout(max(baseline.durations.values()), slowdown)
        command = [*_PYTEST, "--tb=no", f"--timeout={test_timeout}", "--timeout-method=thread", *arguments]
        try:
            result = sandbox.run(command, self._root, _timeout(baseline.total_duration, slowdown))
        except subprocess.TimeoutExpired:
            return Outcome.TIMED_OUT
        # No test is collected if the ids of the selected tests vary between runs.
        if result.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            return Outcome.SURVIVED
        if _TIMEOUT_BANNER in result.stdout:
            return Outcome.TIMED_OUT
        return Outcome.KILLED


def _timeout(usual_duration: float, slowdown: int) -> float:
    return slowdown * usual_duration + 10
