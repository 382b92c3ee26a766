"""Helpers for running code in another process, with `python -c` or in a forked child."""

from __future__ import annotations

import os
import subprocess
import sys
import traceback
from collections.abc import Callable

from harness.daemon import Daemon
from harness.host import ROOT

Result = subprocess.CompletedProcess[str]


def run(daemon: Daemon, program: str, *options: str) -> Result:
    """Run a program on the daemon's host. `options` are passed to the interpreter."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return daemon.run([sys.executable, *options, "-c", program], env=environment)


def in_child(check: Callable[[], None]) -> None:
    """Run `check` in a forked child, and fail if it raises an exception."""
    pid = os.fork()
    if pid == 0:
        try:
            check()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
