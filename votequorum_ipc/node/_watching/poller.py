"""Runs a watcher's queries: connects, reconnects, and enforces the deadlines that `liveness` sets.

If a call is cancelled, the progress of its query is kept here: the open connections, and the start time of
the request that is still pending.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Final

from ..._runtime.backend import move_on_after, steady_time
from ..._runtime.backend_protocol import Event
from ..._runtime.silence import SilenceScope, move_on_after_silence, wait_for_daemon
from ..._util.kernel import boottime, suspended
from ...errors import BadHandle, CsError, Timeout, TryAgain
from ...types import Change, ClusterStatus, Connected, Lost, RingId
from .._config.failover_times import FailoverTimes
from .._following.pending_decision import PendingDecision
from .._following.results import RETRY_DELAY, Decided, PollResult, Retry, Undecided
from ..follow import Follower
from ..services import Reconnecting, Services
from .liveness import GRACE_PERIOD, Liveness
from .timeouts import DECISION_SHARE, Timeouts

_BUSY_RETRY_DELAY: Final = 0.1
"""Seconds before a query is retried if the daemon is busy."""


class Poller:
    """Queries one node's corosync, across restarts. Only one query may run at a time.

    Args:
        services: The node's shared connections.
        timeout: How long corosync may take to respond, in seconds.
        decision_timeout: How long a quorum decision may be pending before `query` reports that, in seconds.
        record: Called with each change.
    """

    def __init__(
        self, services: Services, timeout: float, decision_timeout: float, record: Callable[[Change], None]
    ) -> None:
        self.queried_at = 0.0
        """When the latest query started, as a `boottime` value."""
        self.pending = PendingDecision()
        self._services = services
        self._record = record
        self._timeouts = Timeouts(timeout, decision_timeout)
        self._liveness = Liveness(self._timeouts, suspended())
        self._follower = Reconnecting(
            services.backoff, self._connect, Follower.aclose, limits=(), lost=self._record_loss
        )
        self._connecting: Follower | None = None
        """A follower that has yet to open some of its connections."""
        self._has_response = True
        """Whether corosync responded at all to the last query. Closing the connection counts too. A query
        that is cancelled before it can tell leaves this unchanged."""
        self._last_attempt: SilenceScope | None = None
        """The grace period of a cancelled call, while that call is waiting for the last attempt."""
        self._connected = False
        self._connection_error: CsError | None = None
        self._closed = False

    @property
    def failover(self) -> FailoverTimes:
        """corosync's timeouts, or the defaults if we aren't connected."""
        follower = self._follower.current
        if follower is None:
            return FailoverTimes.of({})
        return follower.failover

    @property
    def is_closed(self) -> bool:
        """Whether `aclose` has been called."""
        return self._closed

    @property
    def is_retrying(self) -> bool:
        """Whether the last query produced nothing to report."""
        return self._liveness.is_retrying

    async def aclose(self) -> None:
        """Close the connections. A pending query raises `BadHandle`."""
        self._closed = True
        async with contextlib.aclosing(self._follower):
            await self._stop_connecting()

    def check_open(self) -> None:
        """Raise `BadHandle` after `aclose`."""
        if self._closed:
            raise BadHandle("the watcher is closed")

    def check_thread(self) -> None:
        """Raise `BadHandle` if one of the watcher's connections belongs to another thread."""
        self._services.check_thread()
        for follower in (self._follower.current, self._connecting):
            if follower is not None:
                follower.check_thread()

    # --- Scheduling ---

    def is_up_to_date(self) -> bool:
        """Return whether the last result is recent, and nothing has happened since."""
        follower = self._follower.current
        if follower is None or follower.has_news() or self.is_retrying:
            return False
        return self._liveness.is_recent(steady_time(), suspended())

    def is_hung(self) -> bool:
        """Return whether the last query has timed out, and there is no sign of a recovery."""
        if self._follower.current is not None:
            return self._liveness.absence.is_hung and self._is_silent()
        is_recent = boottime() - self.queried_at <= self._timeouts.response + self._timeouts.poll_interval
        return isinstance(self._connection_error, Timeout) and is_recent

    def resume_handshake(self) -> None:
        """If the last handshake timed out, let one cancelled call confirm that corosync is still silent."""
        if isinstance(self._connection_error, Timeout):
            self._liveness.on_query(steady_time() - self._timeouts.response)

    def on_cancel(self) -> float:
        """Return how long the query that is due may delay the cancellation of a call, in seconds."""
        if self._closed:
            return 0
        return self._liveness.on_cancel(steady_time(), is_silent=self._is_silent())

    @contextlib.contextmanager
    def move_on_after_grace(self, grace_period: float) -> Iterator[None]:
        """Limit the wait of a cancelled call. The last attempt reports a timeout instead of being cut off."""
        with move_on_after_silence(grace_period) as scope:
            if grace_period > self._timeouts.response:
                self._last_attempt = scope
            try:
                yield
            finally:
                self._last_attempt = None

    def is_due(self) -> bool:
        """Return whether a notification has arrived, or it is time for the next query."""
        follower = self._follower.current
        return steady_time() >= self._liveness.next_query or (follower is not None and follower.has_news())

    def _is_silent(self) -> bool:
        """Return whether corosync has yet to respond to a cancelled query."""
        follower = self._follower.current
        if follower is not None:
            return follower.is_silent()
        return self._liveness.is_querying and not self._has_response

    async def wait_until_due(self, wakeup: Event | None = None) -> None:
        """Wait for a notification, for `wakeup`, or for the time of the next query."""
        delay = self._liveness.next_query - steady_time()
        if delay <= 0:
            return
        follower = self._follower.current
        if follower is not None:
            with contextlib.suppress(CsError):
                await follower.wait(delay, wakeup)
        elif wakeup is not None:
            with move_on_after(delay):
                await wakeup.wait()

    # --- Queries ---

    async def query(self, relied_on: RingId | None) -> ClusterStatus | CsError | None:
        """Return the current status, the error if the query failed, or None if it must be retried.

        Args:
            relied_on: The ring of the iterating task's last view, if that view was QUORATE. If the ring may
                be broken, we report that without waiting for the next quorum decision.
        """
        if self._last_attempt is None or not self._liveness.is_last_attempt:
            return await self._query(relied_on)
        # The cancelled call would keep its old view if its grace period ended before the query.
        with move_on_after_silence(self._last_attempt.remaining - GRACE_PERIOD):
            return await self._query(relied_on)
        return await self._time_out(self._timeouts.response)

    async def _query(self, relied_on: RingId | None) -> ClusterStatus | CsError | None:
        self.queried_at = boottime()
        liveness = self._liveness
        timeout = self._timeouts.response
        if self._follower.current is None:
            if not self._is_silent():
                liveness.on_progress(steady_time())
            scope = move_on_after_silence(timeout, liveness.on_connect(steady_time()))
        elif await self._wait_for_late_responses():
            liveness.on_progress(steady_time())
            scope = move_on_after_silence(liveness.on_query(steady_time()) - steady_time())
        else:
            return await self._time_out(timeout)

        try:
            polled = await self._read_within(scope)
        except CsError as error:
            self.check_open()
            if isinstance(error, BadHandle):
                raise  # Not a daemon failure: we were called from the wrong thread or after a fork.
            await self._disconnect(error)
            return error
        if polled is None:
            return await self._time_out(timeout)
        result = await self._judge(polled, relied_on)
        if isinstance(result, ClusterStatus) and not self._connected:
            self._connected = True
            self._connection_error = None
            self._record(Connected())
        return result

    async def _read_within(self, scope: SilenceScope) -> PollResult | TryAgain | None:
        """Connect if necessary, and run `_read_status`. Return None if corosync is silent for too long."""
        was_connected = self._follower.current is not None
        started_at = steady_time()
        try:
            with scope:
                return await self._follower.call(functools.partial(self._read_status, scope))
            return None
        finally:
            # If we were cancelled while closing dead connections, corosync doesn't owe us a response yet.
            was_closing = was_connected and self._follower.current is None and not scope.waited
            if scope.has_response or was_closing:
                self._has_response = True
            elif scope.has_silence:
                self._has_response = False
            if scope.has_response and not was_connected:
                self._liveness.on_handshake(started_at)
            self._liveness.excuse(steady_time() - started_at - scope.waited)

    async def _wait_for_late_responses(self) -> bool:
        """Wait until corosync has responded to any cancelled query. Return False if it times out first."""

        def is_silent() -> bool:
            return self._follower.current is not None and self._is_silent()

        if is_silent():
            with move_on_after_silence(self._liveness.on_query(steady_time()) - steady_time()) as scope:
                await wait_for_daemon(is_silent)
            if scope.cancelled_caught:
                return False
        self.check_open()
        return True

    async def _connect(self) -> Follower:
        """Connect a follower, continuing where an earlier query has stopped."""
        if self._connecting is not None and self._connecting.is_disconnected():
            await self._stop_connecting()
        follower = self._connecting or Follower(self._services, self._record, self.pending)
        self._connecting = follower
        try:
            await follower.connect()
        except BaseException as error:
            if self._closed or isinstance(error, Exception):
                self._connecting = None
                await follower.aclose()
            raise
        self._connecting = None
        return follower

    async def _stop_connecting(self) -> None:
        follower = self._connecting
        self._connecting = None
        if follower is not None:
            await follower.aclose()

    async def _read_status(self, scope: SilenceScope, follower: Follower) -> PollResult | TryAgain:
        """Poll the follower. If this node turns out to have been absent, doubt its ring and poll again."""
        self.queried_at = boottime()  # Connecting may have taken long.
        self._timeouts.failover = follower.failover
        result = await self._poll(scope, follower)
        if isinstance(result, Retry | TryAgain):
            return result

        absence = self._liveness.absence
        resumed_at = absence.on_response(steady_time(), suspended(), knows_pauses=follower.knows_pauses)
        if resumed_at is not None:
            follower.ring_check.pauses.on_resume(resumed_at, follower.failover)
            result = await self._poll(scope, follower)
            if isinstance(result, Retry | TryAgain):
                return result
        self._timeouts.failover = follower.failover  # Polling may have found a reload.
        return result

    async def _poll(self, scope: SilenceScope, follower: Follower) -> PollResult | TryAgain:
        """Poll once. Return the error of a busy daemon, because raising it would drop the connection."""
        if not self._connected:
            # Changes are relative to the first status that we report, not to one that we have discarded.
            follower.reset_baseline()
        # Only a request to votequorum can tell a deferred request from a hang, so keep some time for one.
        # Retries and connecting may have used up most of the timeout.
        deferred_after = min(self._timeouts.decision, DECISION_SHARE * scope.remaining)
        try:
            return await follower.poll(deferred_after, self._timeouts.max_age)
        except TryAgain as error:
            return error

    async def _judge(
        self, result: PollResult | TryAgain, relied_on: RingId | None
    ) -> ClusterStatus | CsError | None:
        """Decide whether to report the result of `_read_status`, to retry, or to give up."""
        self.check_open()
        now = steady_time()
        match result:
            case Decided():
                self._liveness.on_result(now, result.confirmed_at)
                return result.status
            case Undecided():
                max_wait = self._max_wait(result, relied_on, now)
                if self._liveness.on_pending(now, max_wait, is_superseded=result.is_superseded):
                    return result.status
            case Retry():
                if self._liveness.on_busy(now, RETRY_DELAY, is_rejected=False):
                    return await self._time_out(self._timeouts.response, result)
            case TryAgain():
                if self._liveness.on_busy(now, _BUSY_RETRY_DELAY, is_rejected=True):
                    return await self._time_out(self._timeouts.response)
        return None

    def _max_wait(self, result: Undecided, relied_on: RingId | None, now: float) -> float:
        """Return how long to wait for a pending decision: not at all, if `relied_on` may be broken."""
        follower = self._follower.current
        assert follower is not None
        # Until a device has voted on the new ring, `getinfo` can deny quorum even on the winning side.
        has_lost_quorum = not result.status.quorate_before
        if relied_on is not None and (has_lost_quorum or follower.ring_check.pauses.is_suspect(now)):
            return 0
        # A program that sets its own timeout has chosen how long to wait for a failover.
        has_lost_token = follower.ring_health.has_lost_token
        if relied_on == result.status.ring_id and has_lost_token and self._timeouts.is_default:
            return 0
        return result.max_wait

    async def _time_out(self, timeout: float, reason: Retry | None = None) -> Timeout:
        """Give up on the query. `reason` is None if corosync is silent or busy."""
        self.check_open()
        error = Timeout(
            f"corosync did not respond within {round(timeout, 2):g} s; "
            "it is hung or stopped, or the machine is overloaded. Check its log"
        )
        if self._follower.current is None:
            # The next query continues with the connections that are already open.
            self._record_failure(error)
        elif reason is Retry.INCONSISTENT:
            # If the responses are still inconsistent, the follower's own state may be wrong, so reconnect.
            await self._disconnect(error)
        else:
            self._liveness.on_timeout(steady_time())
            if reason is Retry.LATE:
                return Timeout(reason.value)
        return error

    async def _disconnect(self, error: CsError) -> None:
        self._record_failure(error)
        await self._follower.drop(self._follower.current)
        await self._stop_connecting()

    def _record_failure(self, error: CsError) -> None:
        self._record_loss(error)
        self._liveness.on_disconnect(steady_time() + self._services.backoff.remaining())

    def _record_loss(self, error: CsError) -> None:
        self._liveness.on_loss()
        self.pending.clear()
        self._connected = False
        if type(error) is not type(self._connection_error):
            self._record(Lost(error))
        self._connection_error = error
