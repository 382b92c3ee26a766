"""Builds a trial's timeline while the logs grow. It waits with inotify(7), because polling costs too much."""

from __future__ import annotations

import ctypes
import os
import re
import select
import time
from pathlib import Path

from harness.logs import GrowingFile, Line, parse_corosync_line

from .timeline import Event, Timeline

_IN_MODIFY = 0x2  # sys/inotify.h
_PROGRAM_LINE = re.compile(r"(\d+\.\d+) (.+)")

_libc = ctypes.CDLL(None, use_errno=True)


class Recorder:
    """Follows the logs of one cluster."""

    def __init__(self) -> None:
        self.timeline = Timeline()
        self._files: dict[tuple[str, int], GrowingFile] = {}
        self._inotify = _check(_libc.inotify_init1(os.O_CLOEXEC))

    def close(self) -> None:
        os.close(self._inotify)

    def follow(self, source: str, node: int, path: Path) -> None:
        """Add a log, and create it if necessary."""
        path.touch()
        _check(_libc.inotify_add_watch(self._inotify, bytes(path), _IN_MODIFY))
        self._files[source, node] = GrowingFile(path)

    def note_fault(self, node: int, text: str) -> None:
        self.timeline.add(Event(time.time(), node, "fault", text))

    def update(self) -> None:
        """Add the new lines of all logs to the timeline."""
        for (source, node), file in self._files.items():
            parse = parse_corosync_line if source == "corosync" else _parse_program_line
            for text in file.new_lines():
                if line := parse(text):
                    self.timeline.add(Event(line.at, node, source, line.text))

    def wait(self, timeout: float) -> None:
        """Block until a log may have grown, for at most `timeout` seconds."""
        readable, _, _ = select.select([self._inotify], [], [], timeout)
        if readable:
            os.read(self._inotify, 65536)


def _parse_program_line(text: str) -> Line:
    if found := _PROGRAM_LINE.match(text):
        return Line(float(found[1]), found[2])
    return Line(time.time(), f"log {text}")  # The command's messages and tracebacks have no timestamp.


def _check(result: int) -> int:
    if result < 0:
        error = ctypes.get_errno()
        raise OSError(error, f"inotify: {os.strerror(error)}")
    return result
