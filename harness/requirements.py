"""Checks whether this machine can run real daemons, and explains why if it can't.

The last check actually creates a host. Containers vary so much in what they forbid that nothing else is
reliable.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

from . import installation
from .cref.library import load
from .host import Host
from .leftovers import SHARED_MEMORY, reap
from .pidfd import pidfd_open
from .skipping import skip_unavailable

_NO_NAMESPACES = "corosync needs namespaces: run `make test` as root, or with user namespaces enabled"

_PROGRAMS = {
    installation.program(): "corosync",
    "corosync-quorumtool": "corosync",
    "ip": "iproute2",
    "mount": "mount",
    "nsenter": "util-linux",
    "setpriv": "util-linux",
}


def missing() -> str | None:
    """Return the reason why corosync can't be started on this machine, or None if it can."""
    installation.put_on_path()
    return _program() or _library() or _privileges() or _kernel() or _shared_memory() or _host()


def require_corosync() -> None:
    """Skip the current test unless real daemons can be started. Also remove the leftovers of earlier runs."""
    if reason := missing():
        skip_unavailable(reason)
    reap()


def _privileges() -> str | None:
    if os.geteuid() != 0:
        return _NO_NAMESPACES
    return None


def _kernel() -> str | None:
    try:
        os.close(pidfd_open(os.getpid()))
    except OSError as error:
        return f"supervising a real corosync needs pidfd_open (Linux 5.3): {error.strerror}"
    return None


def _program() -> str | None:
    for program, package in _PROGRAMS.items():
        if not shutil.which(program):
            return f"{program} is not installed (apt install {package})"
    return None


def _library() -> str | None:
    for name in ("votequorum", "quorum", "cmap"):
        try:
            load(name)
        except OSError as error:
            return f"the C library to compare with is not installed (apt install lib{name}-dev): {error}"
    return None


def _shared_memory() -> str | None:
    if SHARED_MEMORY.resolve().is_relative_to("/run"):
        return f"{SHARED_MEMORY} is inside /run, which is private to each daemon, so it cannot be shared"
    return None


def _host() -> str | None:
    with tempfile.TemporaryDirectory() as directory:
        try:
            Host(Path(directory)).close()
        except (OSError, RuntimeError) as error:
            return f"{_NO_NAMESPACES} ({error})"
    return None
