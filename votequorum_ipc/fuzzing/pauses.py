"""Remember how long each client pauses, so that a hostile server doesn't disconnect it during a pause.

A server can't tell a client that pauses from one that waits for an event, which would wait forever unless
it is disconnected. A run against the healthy server shows the difference.
"""

from __future__ import annotations

import os
from typing import Final

from .command import Command
from .server import IDLE_TIMEOUT

_MARGIN: Final = 1.5

_pauses: dict[tuple[str, ...], float] = {}
"""The longest pause in the latest healthy run of each command, in seconds."""


def remember_pause(command: Command, seconds: float) -> None:
    """Record the longest pause of a healthy run."""
    _pauses[_key(command)] = seconds


def longest_pause(command: Command) -> float | None:
    """Return a client's longest pause, or None if it has had no healthy run."""
    key = _key(command)
    if key in _pauses:
        return _pauses[key]
    # The arguments may differ in each run, as with a temporary directory.
    return max([seconds for other, seconds in list(_pauses.items()) if other[0] == key[0]], default=None)


def default_idle_timeout(command: Command) -> float:
    """Return the idle timeout that lets a client finish its pauses."""
    return IDLE_TIMEOUT + _MARGIN * (longest_pause(command) or 0.0)


def _key(command: Command) -> tuple[str, ...]:
    return tuple(os.fspath(argument) for argument in command)
