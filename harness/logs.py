"""Reading logs while they grow, and the lines in which corosync logs its rings and quorum."""

from __future__ import annotations

import functools
import re
import time
from pathlib import Path
from typing import NamedTuple

NEW_RING = re.compile(r"A new membership \((\w+\.\w+)\) was formed")
NODE_LIST = re.compile(r"(Members|Sync members|Sync joined|Sync left)\[\d+\]:([ \d]*)")
PRIMARY = "This node is within the primary component"
NOT_PRIMARY = "This node is within the non-primary component"
SYNCHRONIZED = "Completed service synchronization"

_COROSYNC_LINE = re.compile(r"(\w{3} \d\d \d\d:\d\d:\d\d)\.(\d{3}) \w+ +\[.{6}\] (.*)")


class Line(NamedTuple):
    """A line of a log. `at` is in seconds since the epoch."""

    at: float
    text: str


class GrowingFile:
    """A text file that another process appends to."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset = 0

    def new_lines(self) -> list[str]:
        """Return the lines that were completed since the last call."""
        if self._path.stat().st_size == self._offset:
            return []
        with self._path.open("rb") as file:
            file.seek(self._offset)
            new = file.read()
        complete = new[: new.rfind(b"\n") + 1]
        self._offset += len(complete)
        return complete.decode(errors="replace").splitlines()


def parse_corosync_line(line: str) -> Line | None:
    """Return the time and the message of a line of corosync's log, or None if it has no timestamp."""
    found = _COROSYNC_LINE.match(line)
    if not found:
        return None
    return Line(_seconds(found[1]) + int(found[2]) / 1000, found[3])


@functools.lru_cache(maxsize=16)
def _seconds(timestamp: str) -> float:
    """Convert a timestamp to seconds since the epoch, assuming the current year."""
    year = time.localtime().tm_year
    return time.mktime(time.strptime(f"{year} {timestamp}", "%Y %b %d %H:%M:%S"))
