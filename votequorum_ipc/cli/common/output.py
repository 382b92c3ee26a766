"""Output that never waits and never fails: a quorum device keeps its vote even if its output is not read.

Strategy: if the reader is gone (`| head -1`), the disk is full, or Ctrl-S has stopped the terminal, lines are
lost, and the first one is announced on stderr. A pipe that polls writable takes PIPE_BUF bytes at once
(pipe(7)), so a line is written in pieces of that size.
"""

from __future__ import annotations

import os
import select
import sys
from typing import TextIO

from ..._util.printing import printable


class LossyOutput:
    def __init__(self) -> None:
        self._stream, self._errors = sys.stdout, sys.stderr
        self._announced = False

    def line(self, text: str) -> None:
        """Write a line, or lose it."""
        why = _write(self._stream, text)
        if why and not self._announced:
            self._announced = True
            self.complain(f"the output is lost: {why}; this program goes on without it")

    def complain(self, text: str) -> None:
        """Write a line to standard error, whatever is in `text`, or lose it."""
        _write(self._errors, f"votequorum-ipc: {printable(text)}")


def _write(stream: TextIO, text: str) -> str:
    """Write a line. Return why it was lost, whole or in part, or an empty text."""
    descriptor = stream.fileno()
    rest = f"{text}\n".encode(stream.encoding, "backslashreplace")
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    while rest:
        if not poll.poll(0):
            return "it is not being read"
        try:
            rest = rest[os.write(descriptor, rest[: select.PIPE_BUF]) :]
        except OSError as error:
            return error.strerror or "it cannot be written"
    return ""
