"""Output that never blocks and never raises.

A quorum device must keep voting even if its output is not being read. If the reader has exited (`| head -1`),
the disk is full or the terminal is paused with Ctrl-S, we drop lines. The first time that happens, we print
a warning on stderr.
"""

from __future__ import annotations

import os
import select
import sys
from typing import TextIO

from ..._util.printing import printable


class LossyOutput:
    """Writes lines to stdout and stderr, and drops those that cannot be written immediately."""

    def __init__(self) -> None:
        self._stdout = sys.stdout
        self._stderr = sys.stderr
        self._loss_reported = False

    def line(self, text: str) -> None:
        """Write a line to stdout."""
        failure = _try_write(self._stdout, text)
        if failure and not self._loss_reported:
            self._loss_reported = True
            self.error(f"cannot write to stdout: {failure}; continuing and discarding output")

    def error(self, text: str) -> None:
        """Write a message to stderr, with control characters escaped."""
        _try_write(self._stderr, f"votequorum-ipc: {printable(text)}")


def _try_write(stream: TextIO, text: str) -> str | None:
    """Write a line without blocking. Return None on success, or the reason why the write failed."""
    fd = stream.fileno()
    remaining = f"{text}\n".encode(stream.encoding, "backslashreplace")
    poll = select.poll()
    poll.register(fd, select.POLLOUT)
    while remaining:
        if not poll.poll(0):
            return "the output is not being read"
        try:
            # A writable pipe is only guaranteed to accept PIPE_BUF bytes without blocking; see pipe(7).
            written = os.write(fd, remaining[: select.PIPE_BUF])
        except OSError as error:
            return error.strerror or "write error"
        remaining = remaining[written:]
    return None
