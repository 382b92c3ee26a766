"""Runs corosync under valgrind, which writes its reports to the daemon's log."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from .daemon import Daemon
from .installation import program


def write_wrapper(directory: Path, *options: str) -> str:
    """Create a script that runs corosync under valgrind, and return its path for the COROSYNC variable."""
    command = ["valgrind", "--undef-value-errors=no", "--vgdb=no", "--leak-check=full", *options, program()]
    wrapper = directory / "corosync"
    wrapper.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    wrapper.chmod(0o755)
    return str(wrapper)


def memory_faults(daemon: Daemon) -> list[str]:
    """Return the first two lines of each report of an invalid access or a crash."""
    return re.findall(r"== ((?:Invalid (?:read|write|free)|Process terminating).*\n.*)", daemon.log_text())
