"""Derives a watcher's timeouts from those of the program and those of corosync."""

from __future__ import annotations

from typing import Final

from .._config.failover_times import FailoverTimes

DEFAULT_TIMEOUT: Final = 1.5
"""The default timeout for one query, in seconds."""

DECISION_SHARE: Final = 2 / 3
"""The fraction of its timeout that a query may spend waiting for a pending quorum decision."""

POLL_INTERVAL: Final = 1.0
"""The maximum interval between queries while a task is iterating over the watcher, in seconds."""

_MAX_AGE_IN_POLLS: Final = 2.5
"""The maximum age of a recent result, in polling intervals. By default, detecting a hang takes as long."""


class Timeouts:
    """A watcher's timeouts and intervals, in seconds. The arguments are those that the program has chosen."""

    def __init__(self, response: float, decision: float) -> None:
        self.failover: FailoverTimes | None = None
        """corosync's timeouts, or None while the watcher is not connected. Each query sets them, and
        `Liveness` clears them when the connection is lost."""
        self.is_default = response == DEFAULT_TIMEOUT
        """Whether the program has left the timeouts to us. Passing `DEFAULT_TIMEOUT` counts as that too."""
        self._response = response
        self._decision = decision

    @property
    def response(self) -> float:
        """How long corosync may take to respond.

        The default is capped at half the time that it takes the other nodes to declare this node dead. A
        timeout other than `DEFAULT_TIMEOUT` is never reduced.
        """
        if not self.is_default or self.failover is None:
            return self._response
        return min(DEFAULT_TIMEOUT, self.failover.lost / 2)

    @property
    def decision(self) -> float:
        """How long a quorum decision may be pending before we report that."""
        if not self.is_default or self.failover is None:
            return self._decision
        return self.response * DECISION_SHARE

    @property
    def poll_interval(self) -> float:
        """The time between queries. It is short enough to detect a hang before the other nodes do."""
        if self.failover is None:
            return POLL_INTERVAL
        return min(POLL_INTERVAL, self.failover.lost / 4)

    @property
    def recent_age(self) -> float:
        """How old a result may be, and still be reported without another query."""
        return _MAX_AGE_IN_POLLS * self.poll_interval

    @property
    def max_age(self) -> float:
        """How old corosync's confirmation may be when a query ends."""
        return max(self.recent_age, self.response)
