"""Checks whether this machine can run real daemons, and explains why if it can't.

The last check actually creates namespaces. Containers vary so much in what they forbid that nothing else is
reliable. It uses the system's programs instead of `Host`, so that a bug in the harness can't cause a skip.
"""

from __future__ import annotations

import functools
import os
import shutil
import subprocess

from . import installation
from .cref.library import load
from .leftovers import SHARED_MEMORY, reap
from .pidfd import pidfd_open
from .skipping import skip_unavailable

_NO_NAMESPACES = (
    "corosync needs namespaces: run `make test` as root, or with user namespaces enabled; "
    "a container must be privileged"
)

_PROGRAMS = {
    installation.program(): "corosync",
    "corosync-quorumtool": "corosync",
    "ip": "iproute2",
    "mount": "mount",
    "nsenter": "util-linux",
    "setpriv": "util-linux",
    "unshare": "util-linux",
}


def missing() -> str | None:
    """Return the reason why corosync can't be started on this machine, or None if it can."""
    installation.put_on_path()
    return _program() or _library() or _privileges() or _kernel() or _shared_memory() or _namespaces()


def require_corosync() -> None:
    """Skip the current test unless real daemons can be started. Also remove the leftovers of earlier runs."""
    if reason := missing():
        skip_unavailable(reason)
    reap()


def require_bridges() -> None:
    """Skip the current test unless the kernel has the bridges and veth pairs that connect hosts."""
    if error := _error_in_namespaces("ip link add type bridge && ip link add type veth"):
        skip_unavailable(f"cannot build a network between hosts: {error}")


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


def _namespaces() -> str | None:
    if error := _error_in_namespaces("ip link set lo up && mount -t tmpfs tmpfs /run"):
        return f"{_NO_NAMESPACES} ({error})"
    return None


@functools.cache
def _error_in_namespaces(script: str) -> str | None:
    """Run a shell script in new network and mount namespaces. Return its error message if it fails."""
    command = ["unshare", "--net", "--mount", "sh", "-c", script]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        return done.stderr.strip() or f"exit status {done.returncode}"
    return None
