"""Helpers for running code in another process, with `python -c` or in a forked child."""

from __future__ import annotations

import os
import posix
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


def in_child(check: Callable[[], None], *, save_coverage: bool = True) -> None:
    """Run `check` in a forked child, and fail if it raises an exception.

    `make coverage` replaces `os._exit` with a function that saves all data, including the parent's. That can
    take a second, so a test that forks many times must pass `save_coverage=False`.
    """
    exit_child = os._exit if save_coverage else posix._exit
    pid = os.fork()
    if pid == 0:
        try:
            check()
        except BaseException:
            traceback.print_exc()
            exit_child(1)
        exit_child(0)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
