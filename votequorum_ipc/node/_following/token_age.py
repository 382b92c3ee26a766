"""Interprets the token age in corosync's statistics, with no I/O and no clock.

An age above the token timeout means that the token is lost, with two exceptions: the statistics have just
been cleared, or the token has returned and corosync has yet to update the age.
"""

from __future__ import annotations

import enum
import math
from typing import Final

from .._config.failover_times import FailoverTimes

_LAG: Final = 1.8
"""How long corosync may take to update the token age once the token is circulating again, in seconds. The
time is counted from the last poll that still showed the old ring."""

_MODULUS: Final = 1 << 32
"""After 49.7 days of uptime, corosync 3.1.8 and earlier report a token age that is too large by a multiple of
this value."""


class Token(enum.Enum):
    """The state of the token, according to the statistics."""

    CIRCULATING = enum.auto()
    LOST = enum.auto()
    UNKNOWN = enum.auto()


def is_overdue(age: int, failover: FailoverTimes) -> bool:
    """Return whether a token age, in milliseconds, exceeds the token timeout."""
    return age % _MODULUS > failover.token * 1000


def is_uptime(age: int, uptime: float) -> bool:
    """Return whether a token age, in milliseconds, is about as long as the machine's uptime, in seconds."""
    return age / 1000 > uptime - 2 * _LAG


class OverdueToken:
    """Detects that an overdue token has returned, before its age shows that."""

    def __init__(self) -> None:
        self._ring_count: int | None = None
        """How many rings had formed at the last poll. Only set while the token appears to be lost."""
        self._polled_at = -math.inf
        self._seen_after = -math.inf
        """A lower bound on the time when corosync last received the token."""

    def on_ring_count(self, ring_count: int | None, now: float) -> None:
        """Record how many rings have formed. A new ring shows that the token is circulating again."""
        if self._ring_count is not None and ring_count is not None and ring_count > self._ring_count:
            self._seen_after = self._polled_at
        self._ring_count = ring_count
        self._polled_at = now

    def stop_counting(self) -> None:
        """Forget the ring count, so that a ring that forms before the next loss is no evidence."""
        self._ring_count = None

    def state(self, now: float, failover: FailoverTimes, *, seen_after: float) -> Token:
        """Return the token's state. `seen_after` is another lower bound on the time of its last arrival."""
        if now - max(self._seen_after, seen_after) <= max(failover.token, _LAG):
            return Token.CIRCULATING
        return Token.LOST
