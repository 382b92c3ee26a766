"""Cleanup of the files that a killed corosync daemon leaves in /dev/shm.

libqb names its files after the daemon's pid, which doesn't tell us who started the daemon. So each of our
daemons first creates a record: an empty file whose name contains our marker, the daemon's pid and start time,
and the keeper's pid and start time. The record survives even if all of our processes are killed. Once a
recorded daemon is dead, we can remove the files with its pid.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from pathlib import Path

SHARED_MEMORY = Path("/dev/shm")
MARKER = "votequorum-ipc-test-daemon"


def record() -> None:
    """Create a record for the calling process. Call this in a keeper's child, before it execs a daemon.

    Any existing files with our pid were left by a dead process. We remove them first, so that they aren't
    mistaken for the daemon's connections.
    """
    remove_files(os.getpid())
    numbers = [str(number) for pid in (os.getpid(), os.getppid()) for number in (pid, _start_time(pid))]
    (SHARED_MEMORY / ".".join([MARKER, *numbers])).touch()


def connections(pid: int) -> list[Path]:
    """The directories of the connections that daemon `pid` has, or has left behind."""
    return _accessible(f"qb-{pid}-*")


def _accessible(pattern: str) -> list[Path]:
    """Return the matching files, except those that another user's daemon with the same pid left behind."""
    return sorted(path for path in SHARED_MEMORY.glob(pattern) if os.access(path, os.W_OK))


def remove(pid: int) -> None:
    """Remove the files of daemon `pid`, provided that we started it and it is dead."""
    for found in _accessible(f"{MARKER}.{pid}.*"):
        _settle(found)


def reap() -> None:
    """Remove the leftovers of daemons whose keepers are dead too, as no other process will."""
    for found in _accessible(f"{MARKER}.*"):
        *_, keeper, start_time = _numbers(found)
        if _start_time(keeper) != start_time:
            _settle(found)


def _numbers(found: Path) -> list[int]:
    """Parse a record's name into [daemon pid, daemon start time, keeper pid, keeper start time]."""
    return [int(part) for part in found.name.split(".")[1:]]


def _settle(found: Path) -> None:
    pid, start_time, *_ = _numbers(found)
    now = _start_time(pid)
    if now == start_time:
        return
    if now is None:
        remove_files(pid)
    # Otherwise the pid has been reused, and the files may belong to the new process.
    found.unlink(missing_ok=True)


def remove_files(pid: int) -> None:
    """Remove the files of a server. Only use this for a server that you have started and killed yourself."""
    for path in [*connections(pid), *_accessible(f"qb-corosync-{pid}-blackbox-*")]:
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)


def _start_time(pid: int) -> int | None:
    """Start time of process `pid`, in clock ticks since boot; None if it is gone or a zombie."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        # The command name is in parentheses, and may itself contain spaces and parentheses. So we count
        # fields from the last ")".
        state, *fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
        return None if state in "ZX" else int(fields[18])
    return None
