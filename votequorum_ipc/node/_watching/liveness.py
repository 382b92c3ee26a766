"""Decides when a watcher queries corosync, and when it stops waiting and reports UNKNOWN.

`Liveness` is a state machine with no I/O and no clock. It belongs to the watcher and not to a call, so a
cancelled call loses nothing, and a series of short calls meets the same deadlines as one long call.

| state | entered by | next query | UNKNOWN is reported |
|---|---|---|---|
| idle | `on_result`, `on_timeout` | after the polling interval | |
| querying | `on_query` | immediately, if the call was cancelled | `response` after the query began |
| retrying | `on_pending`, `on_busy` | after a short delay | `decision` or `response` later |

`response` and `decision` are properties of `Timeouts`.

A query takes several round trips, and its responses must describe one instant, so it can't be spread over
calls that may be minutes apart. If a call is cancelled while a query is due, the query therefore gets a short
grace period in which to complete. Otherwise, a caller with a timeout of 0 would never complete one.

Timeouts and grace periods measure corosync's silence. Time that a query loses in a slow event loop is
excused. The time between two calls counts only if a request of the first is still unanswered in the second.

docs/reference/limits.md states conservative bounds. These are the exact ones:

- A blocking loop that polls learns of a change or a crash one call later than `async for`, and of a hang or a
  lost token two calls later. An async loop can need three. If corosync is too slow for the grace period,
  the loop also waits for the responses to the queries that were cut off. While the watcher reconnects,
  corosync may then be reported as hung.
- An async loop whose timeout is too short for a query depends on saved views. It may never get a QUORATE view
  if they expire between its calls, or if another task keeps cancelling `current`.
- With the default timeout, a hang is reported within three quarters of the token and consensus timeouts.

A query takes about 5 turns of the event loop, and connecting about 50. The longest tolerable turn has no
exact value, because trio runs its tasks in random order. With corosync's default timeouts, and 25 seeds of
the programs in tests/node/test_slow_loop.py, a watcher always tolerated turns of 1.2 s, `run_while_quorate`
0.6 s, its lock 0.4 s, and a quorum device 0.3 s.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from .absence import Absence
from .timeouts import DEFAULT_TIMEOUT, POLL_INTERVAL, Timeouts

GRACE_PERIOD: Final = 0.05
"""How long a query may delay the cancellation of its call, in seconds. A query normally takes about 1 ms."""

_HANDSHAKE_GRACE_PERIOD: Final = 0.2
"""The grace period after an unfinished handshake. corosync may be slow, not hung."""

_LAST_ATTEMPT_MARGIN: Final = 0.2
"""Extends the last attempt's grace period, which begins with a wait for the late responses."""

_PENDING_POLL_INTERVAL: Final = 0.1
"""The polling interval while we wait for a quorum decision. No notification announces the token's return."""

_MIN_ATTEMPTS: Final = 3
"""How many queries in a row must have unusable responses before we give up. In a slow event loop, or with
long intervals between calls, the timeout alone would not allow for a retry."""


@dataclass(slots=True)
class _Busy:
    """A series of queries that were rejected, or whose responses were unusable."""

    since: float
    attempts: int = 0


class Liveness:
    """The deadlines of one watcher. All times are in seconds, on the clock of `steady_time`.

    Args:
        timeouts: The durations from which the deadlines are computed.
        suspended: The total time that the machine has spent suspended so far.
    """

    def __init__(self, timeouts: Timeouts, suspended: float) -> None:
        self.timeouts = timeouts
        self.absence = Absence(timeouts, suspended)
        self.next_query = -math.inf
        """When the next query is due, unless a notification arrives first."""
        self.is_retrying = False
        """Whether the last query produced nothing to report."""
        self._queried_at: float | None = None
        """When the unanswered query began, or None if there is none."""
        self._pending_since = math.inf
        """The start time of the first query that found the current quorum decision pending."""
        self._busy: _Busy | None = None
        self._grace_period = GRACE_PERIOD
        self._grace_until = -math.inf
        self._cancelled_at = -math.inf
        """The time of the last `on_cancel`."""
        self._confirmed_at = -math.inf
        """When corosync confirmed the last result."""

    @property
    def is_querying(self) -> bool:
        """Whether a query has begun, and has neither completed nor timed out."""
        return self._queried_at is not None

    @property
    def is_last_attempt(self) -> bool:
        """Whether the grace period covers a whole query, which must then not be cut off again."""
        return self._grace_period >= self.timeouts.response

    def is_recent(self, now: float, suspended: float) -> bool:
        """Return whether the last result is recent enough to be reported without another query."""
        age = now - self._confirmed_at + suspended - self.absence.suspended
        return age <= self.timeouts.recent_age

    # --- Querying ---

    def on_query(self, now: float) -> float:
        """Begin a query, or continue the one that was cancelled. Return the time at which it times out."""
        self.next_query = -math.inf
        if self._queried_at is None:
            self._queried_at = now
            self._grace_until = now + self._grace_period
            first_try = min(self._pending_since, self._busy.since if self._busy else now)
            if self.is_retrying and now < first_try + self.timeouts.decision:
                self._queried_at = first_try  # Retries share one timeout.
        return self._queried_at + self.timeouts.response

    def on_connect(self, now: float) -> float:
        """Like `on_query`, for a query that has to connect first. Return the silence that counts so far.

        A cancelled handshake is closed, so corosync can't respond to it. The time since the cancellation
        therefore doesn't count against the timeout.
        """
        remaining = max(self.on_query(now) - now, GRACE_PERIOD)
        if remaining + now - self._cancelled_at >= self.timeouts.response:
            return 0
        return self.timeouts.response - remaining - (now - self._cancelled_at)

    def on_handshake(self, began_at: float) -> None:
        """Record that corosync has accepted a connection. Any silence before this attempt is forgiven."""
        if self._queried_at is not None:
            self._queried_at = began_at

    def excuse(self, seconds: float) -> None:
        """Record that the query has lost time that corosync is not to blame for."""
        if self._queried_at is not None:
            self._queried_at += seconds

    def on_progress(self, now: float) -> None:
        """Record that corosync has responded to everything that a cancelled query had sent.

        corosync is not hung, so the time between calls must not count against the timeout. If corosync was
        too slow for the grace period, the next attempt gets the whole timeout, because the caller keeps its
        last view until a query ends. A timeout above the default is approached in steps: it may be infinite.
        """
        self.absence.on_progress()
        if self._queried_at is None:
            return
        self._queried_at = now
        if now >= self._grace_until:
            self._queried_at = None
            longer_period = max(2 * self._grace_period, DEFAULT_TIMEOUT)
            self._grace_period = min(longer_period, self.timeouts.response)

    def on_cancel(self, now: float, *, is_silent: bool) -> float:
        """Return how long the query that is due may delay the cancellation of a call.

        Args:
            now: The current time.
            is_silent: Whether corosync has yet to respond to a request of a cancelled query.
        """
        self._cancelled_at = now
        if not is_silent:
            self.on_progress(now)
        deadline = self.on_query(now)
        is_connecting = self.timeouts.failover is None
        if now >= deadline and is_connecting:
            # Let the handshake report its timeout. `on_connect` extends that timeout by the time that a slow
            # event loop needs to start the handshake, so no shorter grace period is certain to outlast it.
            return self.timeouts.response + GRACE_PERIOD
        if now >= deadline:
            return 2 * self._grace_period  # The query only has to report the timeout.
        if is_connecting and now >= self._grace_until + self.timeouts.poll_interval:
            # A cancelled handshake is closed, so only a new one can show that corosync responds again.
            self._grace_until = now + _HANDSHAKE_GRACE_PERIOD
        if self.absence.has_timed_out and is_silent:
            return 0
        if self.is_last_attempt:
            return self.timeouts.response + _LAST_ATTEMPT_MARGIN
        return max(self._grace_until - now, 0)

    # --- The outcome of a query ---

    def on_result(self, now: float, confirmed_at: float) -> None:
        """Record that the query has produced a status to report."""
        self._confirmed_at = confirmed_at
        self._become_idle(now + self.timeouts.poll_interval)

    def on_pending(self, now: float, limit: float = math.inf, *, is_superseded: bool = False) -> bool:
        """Record that a quorum decision is pending, and return whether it is time to report that.

        Args:
            now: The current time.
            limit: Wait no longer than this for the decision, even if `timeouts.decision` is longer.
            is_superseded: Whether notifications arrived during the query.
        """
        self._pending_since = min(self._pending_since, self._end_query(now))
        self._busy = None
        deadline = self._pending_since + min(self.timeouts.decision, limit)
        self.is_retrying = now < deadline
        if is_superseded:
            # The query has consumed the notifications that would have woken us, and perhaps the decision.
            self.next_query = now
        elif self.is_retrying:
            self.next_query = min(now + _PENDING_POLL_INTERVAL, deadline)
        else:
            # Keep polling quickly while the decision is still likely to arrive soon.
            is_late = now >= self._pending_since + POLL_INTERVAL
            self.next_query = now + (self.timeouts.poll_interval / 2 if is_late else _PENDING_POLL_INTERVAL)
        return not self.is_retrying

    def on_busy(self, now: float, delay: float, *, is_rejected: bool = True) -> bool:
        """Record that the query must be retried after `delay`. Return whether it has timed out instead."""
        queried_at = self._end_query(now)
        if self._busy is None:
            self._busy = _Busy(queried_at)
        self._busy.attempts += 1
        deadline = self._busy.since + self.timeouts.response
        self.is_retrying = True
        self.next_query = min(now + delay, deadline)
        return now >= deadline and (is_rejected or self._busy.attempts >= _MIN_ATTEMPTS)

    def on_timeout(self, now: float) -> None:
        """Record that the query has timed out. The next one is due immediately."""
        queried_at = self._end_query(now)
        self.absence.on_timeout(queried_at, now)
        self._become_idle(now)

    def on_loss(self) -> None:
        """Record that the connection is gone. The query keeps its deadline while it reconnects."""
        self.timeouts.failover = None
        # Only a handshake can tell a crash from a hang, so the next cancelled call must wait for one.
        self._grace_until = -math.inf

    def on_disconnect(self, retry_at: float) -> None:
        """Record that the query has failed, and that the watcher is not connected."""
        self.timeouts.failover = None
        self.absence.on_disconnect()
        self._become_idle(retry_at)

    def _end_query(self, now: float) -> float:
        """End the query, and return the time at which it began."""
        queried_at = now if self._queried_at is None else self._queried_at
        self._queried_at = None
        return queried_at

    def _become_idle(self, next_query: float) -> None:
        self.next_query = next_query
        self._queried_at = None
        self.is_retrying = False
        self._pending_since = math.inf
        self._busy = None
        self._grace_period = GRACE_PERIOD
