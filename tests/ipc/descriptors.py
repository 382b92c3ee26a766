"""Helpers to count and limit file descriptors. Tests import this in subprocesses, so it has few imports."""

from __future__ import annotations

import contextlib
import resource
from collections.abc import Iterator
from pathlib import Path


def open_fds() -> set[int]:
    """Return this process's open file descriptors, except for the one that we use to list them."""
    numbers = {int(path.name) for path in Path("/proc/self/fd").iterdir()}
    return {number for number in numbers if Path(f"/proc/self/fd/{number}").exists()}


@contextlib.contextmanager
def limit_free_fds(descriptors: int) -> Iterator[None]:
    """Within the block, only allow the process to open this many more file descriptors."""
    used = open_fds()
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    # The limit applies to the descriptor's number, and the kernel always picks the lowest free number.
    free = [number for number in range(max(used) + descriptors + 2) if number not in used]
    resource.setrlimit(resource.RLIMIT_NOFILE, (free[descriptors], limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
