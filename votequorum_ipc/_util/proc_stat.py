"""Reads /proc/PID/stat. See proc_pid_stat(5)."""

from __future__ import annotations

import os
from typing import Final, NamedTuple

_MAX_SIZE: Final = 4096


class ProcessStat(NamedTuple):
    """The fields that we use."""

    state: str
    """A letter, such as "R" for running, "S" for sleeping, or "Z" for a zombie."""
    parent: int
    group: int
    foreground_group: int
    """The foreground process group of the controlling terminal, or -1 if there is no such terminal."""
    threads: int


def read_stat(pid: int) -> ProcessStat | None:
    """Return the status of a process, or None if it is gone or /proc doesn't show it."""
    try:
        # The fuzzer calls this after each request of an attack, and pathlib would double its cost.
        fd = os.open(f"/proc/{pid}/stat", os.O_RDONLY)
        try:
            line = os.read(fd, _MAX_SIZE)
        finally:
            os.close(fd)
    except OSError:
        return None
    # The fields follow the command name, which is in parentheses and may contain any character.
    fields = line.rpartition(b")")[2].split()
    if not fields:
        return None
    return ProcessStat(
        state=fields[0].decode(),
        parent=int(fields[1]),
        group=int(fields[2]),
        foreground_group=int(fields[5]),
        threads=int(fields[17]),
    )
