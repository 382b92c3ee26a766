"""Helpers for running a program in a subprocess with `python -c`."""

from __future__ import annotations

import os
import subprocess
import sys

from harness.daemon import Daemon
from harness.host import ROOT

Result = subprocess.CompletedProcess[str]


def run(daemon: Daemon, program: str, *options: str) -> Result:
    """Run a program on the daemon's host. `options` are passed to the interpreter."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return daemon.run([sys.executable, *options, "-c", program], env=environment)
