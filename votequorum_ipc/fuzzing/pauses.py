"""Remember how long each client pauses, so that a hostile server doesn't disconnect it during a pause.

A server can't tell a client that pauses from one that waits for an event, which would wait forever unless
it is disconnected. A run against the healthy server shows the difference.
"""

from __future__ import annotations

import math
import os
from dataclasses import dataclass
from typing import Final

from .command import Command
from .scripted import IDLE_TIMEOUT

_MARGIN: Final = 1.5


@dataclass(frozen=True)
class Patience:
    """How long a server waits for a silent client."""

    idle_timeout: float = IDLE_TIMEOUT
    activity_limit: float = math.inf
    """The number of connections and requests after which the server stops waiting for pauses.

    A client that polls until it is disconnected would otherwise never exit.
    """


_patience: dict[tuple[str, ...], Patience] = {}
"""What the latest healthy run of each command has shown."""


def remember_pause(command: Command, seconds: float, activity_limit: float = math.inf) -> None:
    """Record the longest pause of a healthy run."""
    _patience[_key(command)] = Patience(IDLE_TIMEOUT + _MARGIN * seconds, activity_limit)


def patience_for(command: Command) -> Patience | None:
    """Return the patience that lets a client finish its pauses, or None if it has had no healthy run."""
    key = _key(command)
    if key in _patience:
        return _patience[key]
    # The arguments may differ in each run, as with a temporary directory.
    similar = [patience for other, patience in list(_patience.items()) if other[0] == key[0]]
    return max(similar, key=lambda patience: patience.idle_timeout, default=None)


def _key(command: Command) -> tuple[str, ...]:
    return tuple(os.fspath(argument) for argument in command)
