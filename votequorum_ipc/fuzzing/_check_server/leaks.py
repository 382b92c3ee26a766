"""Check that a server releases its file descriptors and shared memory after its clients have gone."""

from __future__ import annotations

import collections
import contextlib
import os
import re
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from ...ring.files import SHM_DIRECTORY
from .._programs.processes import Stopwatch, is_busy

_POLL_INTERVAL: Final = 0.001

_SETTLE_TIME: Final = 0.1
"""Seconds to wait for the server to clean up, if an early result can't cause a false alarm."""

Resources = collections.Counter[str]
"""The number of resources of each kind, such as "file descriptor (socket)"."""


def held_resources(pid: int) -> Resources:
    """Return a process's file descriptors, shared mappings and libqb connection directories."""
    resources: Resources = collections.Counter()
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for fd in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                resources[f"file descriptor ({_kind_of_file(os.fspath(fd.readlink()))})"] += 1
        for line in Path(f"/proc/{pid}/maps").read_bytes().splitlines():
            if line.split(maxsplit=2)[1].endswith(b"s"):
                resources["shared memory mapping"] += 1
    resources[f"directory in {SHM_DIRECTORY}"] = len(list(Path(SHM_DIRECTORY).glob(f"qb-{pid}-*")))
    return resources


def find_leak(pid: int, before: Resources, repeat: Callable[[], bool], timeout: float) -> Resources:
    """Return the resources that a server leaks in each attack.

    A server may open a file on first use and keep it. So if it holds more than `before`, we call `repeat` to
    attack it again, and only report what it gains the second time. `repeat` returns False if the server
    has failed, in which case there is nothing to measure.
    """
    if not _growth(pid, before, min(timeout, _SETTLE_TIME)):
        return collections.Counter()
    after_first = held_resources(pid)
    if not repeat():
        return collections.Counter()
    return _growth(pid, after_first, timeout)


def _growth(pid: int, before: Resources, timeout: float) -> Resources:
    """Wait until the process holds no more than `before`. After the timeout, return the excess."""
    stopwatch = Stopwatch()
    delay = _POLL_INTERVAL
    while growth := held_resources(pid) - before:
        overdue = stopwatch.elapsed() - timeout
        if overdue > timeout or (overdue > 0 and not is_busy(pid)):
            break
        time.sleep(delay)
        delay = min(2 * delay, _SETTLE_TIME / 2)
    return growth


def _kind_of_file(target: str) -> str:
    if target.startswith("/"):
        return "file"
    # For example, "socket:[1234]" or "anon_inode:[timerfd]".
    return re.sub(r"^anon_inode:|:\[\d+\]$", "", target).strip("[]")
