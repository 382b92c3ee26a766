"""Exponential backoff, for polling and for retries."""

from __future__ import annotations

import random
from typing import Final

INITIAL_DELAY: Final = 0.01
MAX_DELAY: Final = 1.0


class Backoff:
    """A delay that doubles each time, up to a maximum.

    Args:
        first: The initial delay, in seconds.
        most: The maximum delay, in seconds.

    Attributes:
        delay: The current delay, in seconds.
    """

    def __init__(self, first: float = INITIAL_DELAY, most: float = MAX_DELAY) -> None:
        self._first = min(first, most)
        self._most = most
        self.delay = self._first

    def reset(self) -> None:
        self.delay = self._first

    def increase(self) -> None:
        self.delay = min(2 * self.delay, self._most)

    def pause(self) -> float:
        """Return the current delay, and increase it for the next time."""
        delay = self.delay
        self.increase()
        return delay


class JitteredBackoff(Backoff):
    """Keeps nodes that were refused at the same time from retrying in lockstep."""

    def pause(self) -> float:
        """Return a random value between 50% and 100% of the current delay, and increase that delay."""
        return super().pause() * random.uniform(0.5, 1)
