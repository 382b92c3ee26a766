"""Runs the example programs from the documentation, the way a user would."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from harness.host import ROOT, Host
from harness.waiting import DEADLINE

_ENVIRONMENT: Final = {**os.environ, "PYTHONPATH": str(ROOT)}

_WITHOUT_PLUGINS: Final = [
    f"-pno:{name}" for name in ("anyio", "asyncio", "hypothesispytest", "trio", "xdist")
]
"""Tests start faster without these plugins."""


def run_python(host: Host, program: str) -> subprocess.CompletedProcess[str]:
    """Run a program on a host, and wait for it to exit."""
    return subprocess.run(
        host.command([sys.executable, "-c", program]),
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
    )


def run_pytest(program: str, directory: Path) -> str:
    """Write a file of tests to an empty directory, run pytest on it, and return the output."""
    (directory / "test_sample.py").write_text(program)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", *_WITHOUT_PLUGINS, str(directory)],
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
        cwd=directory,
        env=_ENVIRONMENT,
    )
    return done.stdout
