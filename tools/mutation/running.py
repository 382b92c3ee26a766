"""Runs pytest on a copy of the source tree, so that mutants never touch the working tree.

The copy contains the files that git tracks. The tests first run without a mutant. That run must pass, and its
duration determines the timeout. A mutant whose tests time out counts as killed.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from enum import Enum
from pathlib import Path
from typing import Final

from harness.leftovers import remove_files

ROOT: Final = Path(__file__).resolve().parents[2]
PACKAGE: Final = "votequorum_ipc"

_TESTS_FAILED: Final = (1, 2)
"""pytest's exit codes for failed tests, and for modules that cannot be imported."""


class Outcome(Enum):
    """The outcome of a mutant."""

    KILLED = "killed"
    TIMED_OUT = "timed out"
    SURVIVED = "survived"


class SourceCopy:
    """A temporary copy of the source tree."""

    def __init__(self, directory: Path) -> None:
        self._root = directory / "tree"
        directory.chmod(0o755)  # some tests run as another user
        listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, check=True, capture_output=True).stdout
        for name in filter(None, listed.decode().split("\0")):
            if (ROOT / name).is_file():
                target = self._root / name
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(ROOT / name, target)

    def baseline(self, tests: Sequence[str]) -> float:
        """Run the tests without a mutant, and return the duration in seconds.

        Raises:
            RuntimeError: If the tests fail.
        """
        started_at = time.monotonic()
        code = self._pytest(tests, None)
        if code != 0:
            raise RuntimeError(f"pytest {' '.join(tests)} exited with status {code} on the unmodified code")
        return time.monotonic() - started_at

    def outcome(self, module: str, source: str, tests: Sequence[str], timeout: float) -> Outcome:
        """Run the tests on a mutant, for at most `timeout` seconds."""
        file = self._root / PACKAGE / module
        original = file.read_text()
        file.write_text(source)
        try:
            code = self._pytest(tests, timeout)
        finally:
            file.write_text(original)
        if code is None:
            return Outcome.TIMED_OUT
        if code not in (0, *_TESTS_FAILED):
            raise RuntimeError(f"pytest exited with unexpected status {code}")
        return Outcome.KILLED if code else Outcome.SURVIVED

    def _pytest(self, tests: Sequence[str], timeout: float | None) -> int | None:
        """Run pytest and return its exit status, or None if it times out."""
        argv = [sys.executable, "-B", "-m", "pytest", "-x", "-q", "-p", "no:cacheprovider", *tests]
        environment = {**os.environ, "PYTHONPATH": str(self._root)}
        process = subprocess.Popen(
            argv,
            cwd=self._root,
            env=environment,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            return process.wait(timeout)
        except subprocess.TimeoutExpired:
            return None
        finally:
            # This also kills processes that a test left running.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            remove_files(process.pid)  # left by simulators if the run timed out
