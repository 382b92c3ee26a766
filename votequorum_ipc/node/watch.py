"""Implements `watch_quorum`, which keeps tracking quorum across daemon restarts.

The watcher has no background task. Each call processes the notifications that have arrived and queries the
current state (see `follow`). When the connection is lost, the state becomes UNKNOWN immediately and the next
call reconnects. While a task is iterating over the watcher, we also poll every second, because a hung daemon
sends no notifications. `liveness` decides when to query and when to give up, and keeps its deadlines when a
call is cancelled.

Concurrent calls share queries (see `sharing`). Each query produces one view, with the changes since the
previous query. The changes are also accumulated in an `_Iteration`, so that the iterating task sees every
change, no matter which task ran the query.
"""

from __future__ import annotations

import collections
import contextlib
import math
import os
import threading
from collections.abc import AsyncIterator, Collection, Hashable, Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from typing import Final

from .._runtime import backend
from .._runtime.backend import current_time, move_on_after, shielded, sleep
from .._runtime.backend_protocol import Event
from .._util.kernel import boottime, suspended
from ..addresses import locate
from ..errors import BadHandle, BeingDecided, Busy, CsError, InvalidParam, NotExist, Timeout, TryAgain
from ..types import (
    Change,
    ClusterStatus,
    Connected,
    Lost,
    QuorumChanged,
    QuorumState,
    QuorumType,
    QuorumView,
)
from .callers import calling_task, records_caller
from .explain import why_not_quorate, why_undecided
from .failover import FailoverTimes
from .follow import Follower
from .liveness import DECISION_SHARE, GRACE_PERIOD, Liveness
from .liveness import DEFAULT_TIMEOUT as DEFAULT_TIMEOUT
from .services import Reconnecting, Services
from .sharing import SharedQuery

CHANGE_LIMIT: Final = 10_000
"""Maximum number of changes in one view. If there are more, we discard the oldest ones and report how many in
`QuorumView.dropped`."""

PATIENCE: Final = DEFAULT_TIMEOUT  # former name

# The delays between checks for the response to a cancelled request, in seconds. Nothing signals its arrival.
_MIN_SILENCE_DELAY: Final = 0.001
_MAX_SILENCE_DELAY: Final = 0.1

_NO_PROVIDER: Final = (
    "corosync is running without a quorum provider, so it always reports quorum; set "
    "'provider: corosync_votequorum' in the quorum section of corosync.conf, then restart corosync"
)


class _Iteration:
    """The changes that the iterating task has not seen yet."""

    def __init__(self, task: Hashable, state: QuorumState | None) -> None:
        self.task = task
        """The task that most recently requested the next view."""
        self.state = state
        """The last state that the task has seen; None before its first view."""
        self.is_left_over = False
        """Whether the latest view comes from a query that completed after the task's call was cancelled."""
        self._changes: collections.deque[Change] = collections.deque()
        self._dropped = 0

    def add(self, view: QuorumView) -> None:
        self.is_left_over = False
        self._dropped += view.dropped
        self._changes.extend(view.changes)
        while len(self._changes) > CHANGE_LIMIT:
            self._changes.popleft()
            self._dropped += 1

    def has_update(self, latest: QuorumView) -> bool:
        """Return whether anything has changed since the task's last view."""
        return bool(self._changes) or latest.state is not self.state

    def take(self, latest: QuorumView) -> QuorumView:
        """Return `latest`, extended to include all unseen changes. Those changes then count as seen."""
        view = latest
        if len(self._changes) != len(latest.changes) or self._dropped != latest.dropped:
            view = replace(latest, changes=tuple(self._changes), dropped=self._dropped)
        self.state = latest.state
        self._changes.clear()
        self._dropped = 0
        return view


class QuorumWatcher(AsyncIterator[QuorumView], AbstractAsyncContextManager["QuorumWatcher"]):
    """An async context manager and async iterator that yields `QuorumView`s. Create it with `watch_quorum`.

    Any number of tasks may call `current` concurrently, even while another task iterates. Only one task may
    wait for the next view at a time. The iterating task sees each change exactly once. If that task also
    calls `current`, the iterator skips the changes that `current` has already returned. Calls from other
    tasks never cause the iterator to skip a change.

    A daemon failure is reported as a view with the state UNKNOWN, not as an exception. Cancelling a call
    doesn't lose any changes or affect other callers, and doesn't restart any timeout. A loop that waits for
    the next view with a short timeout therefore detects the same failures as `async for`. If a query is due
    when such a call is cancelled, the query gets 50 ms to complete, and the next call returns its view.
    """

    def __init__(
        self,
        address: str | os.PathLike[str] | None,
        server_uids: Collection[int] | None,
        patience: float,
        require_provider: bool,
        decision: float,
    ) -> None:
        self.services = Services(address, server_uids)
        """The watcher's connections to cfg and cmap. For internal use by `Observer`."""
        self._liveness = Liveness(patience, decision, suspended())
        self._require_provider = require_provider
        self._closed = False

        self._follower = Reconnecting(
            self.services.backoff, self._connect, Follower.aclose, limits=(), lost=self._record_loss
        )
        self._connecting: Follower | None = None
        """A follower that has yet to open some of its connections."""
        self._connected = False
        self._connection_error: CsError | None = None

        self._changes: collections.deque[Change] = collections.deque()
        """The changes to report in the next view."""
        self._dropped = 0
        self._interrupted = False
        """Whether the state has changed since the last view, even if it has changed back."""
        self._queried_at = 0.0
        self._last: QuorumView | None = None

        self._queries: SharedQuery[QuorumView | None] = SharedQuery()
        self._active_calls = 0
        self._active_loop: Hashable = None
        self._last_poller: Hashable = None
        """The last task that received a view from `current`."""
        self._iteration: _Iteration | None = None
        self._iterating = False
        """Whether a task is waiting for the next view."""
        self._wakeup: Event | None = None
        """An event that wakes the iterating task while it is waiting for a notification."""

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()

    @records_caller
    async def __anext__(self) -> QuorumView:
        """Return the next view. The first call returns immediately, and later calls wait for a change.

        Raises:
            Busy: If another task is already waiting for the next view.
            BadHandle: If the watcher is closed.
        """
        return await self._next_view(calling_task())

    @records_caller
    async def current(self) -> QuorumView:
        """Query the daemon, connecting first if necessary, and return the current view.

        Concurrent callers share a query, but your result always comes from a query that started after you
        called this method. Each query is limited by the timeout that you passed to `watch_quorum`. If an
        earlier query is still running, it has to finish first, so the call can take up to twice that long.

        Raises:
            BadHandle: If the watcher is closed.
        """
        return await self._current(self._queries.started, calling_task())

    async def _current(self, queries_before_call: int, task: Hashable) -> QuorumView:
        with self._calling():
            view = await self._queries.run(self._refresh, after=queries_before_call)
            while view is None:
                queries_before_call = self._queries.completed
                if self._liveness.is_retrying:
                    await self._wait_until_due()
                view = await self._queries.run(self._refresh, after=queries_before_call)
        self._last_poller = backend.current().current_task()
        if self._iteration is not None and self._iteration.task == task and not self._iterating:
            return self._iteration.take(view)
        return view

    async def aclose(self) -> None:
        """Close all connections. Pending calls raise `BadHandle`."""
        self._closed = True
        self._wake_iterator()
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(self.services.aclose)
            stack.push_async_callback(self._stop_connecting)
            await self._follower.aclose()

    @property
    def failover(self) -> FailoverTimes:
        """corosync's timeouts, or the defaults if we aren't connected. For internal use."""
        follower = self._follower.current
        if follower is None:
            return FailoverTimes.of({})
        return follower.failover

    @contextlib.contextmanager
    def _calling(self) -> Iterator[None]:
        """Check that the watcher is open, and that concurrent calls all come from the same event loop."""
        self._check_open()
        loop: Hashable = backend.current().name
        if loop != "blocking":
            loop = (loop, threading.get_ident())
        if self._active_calls and loop != self._active_loop:
            raise Busy("this watcher is in use by another event loop; create one watcher per loop")
        self._active_loop = loop
        self._active_calls += 1
        try:
            yield
        finally:
            self._active_calls -= 1

    def _check_open(self) -> None:
        if self._closed:
            raise BadHandle("the watcher is closed")

    # --- Iteration ---

    async def _next_view(self, task: Hashable) -> QuorumView:
        with self._calling():
            if self._iterating:
                raise Busy("another task is already iterating over this watcher; use current() instead")
            iteration = self._continue_iteration(task)
            view = self._take_left_over()
            if view is not None:
                return view
            try:
                return await self._wait_for_update(iteration)
            except (Exception, GeneratorExit, KeyboardInterrupt, SystemExit):
                raise
            except BaseException:  # Each backend has its own exception for a cancellation.
                await self._complete_query(iteration)
                raise

    async def _wait_for_update(self, iteration: _Iteration) -> QuorumView:
        queries_before_call = self._queries.started
        try:
            self._iterating = True
            while True:
                if not self._has_unseen_view(iteration):
                    self._wakeup = backend.current().event()
                    await self._wait_until_due(self._wakeup)
                # Join a query that is in flight, but do not reuse one that has already completed.
                after = max(queries_before_call, self._queries.completed)
                view = await self._queries.run(self._refresh, after=after)
                if view is not None and iteration.has_update(view):
                    return iteration.take(view)
        finally:
            self._iterating = False
            self._wakeup = None

    async def _complete_query(self, iteration: _Iteration) -> None:
        """If a query is due when a call is cancelled, run it for the grace period and keep its view."""

        async def query() -> None:
            with contextlib.suppress(BadHandle):
                view = await self._queries.run(self._refresh, after=self._queries.started)
                iteration.is_left_over = view is not None

        if self._closed or not (self._has_unseen_view(iteration) or self._is_due()):
            return
        grace_period = self._liveness.on_cancel(current_time(), is_silent=self._is_silent())
        if grace_period > 0:
            await shielded(grace_period, query)

    def _take_left_over(self) -> QuorumView | None:
        """Return the view that a cancelled call has left, if it is an update and is still safe to report."""
        iteration = self._iteration
        view = self._last
        if iteration is None or view is None or not iteration.is_left_over or not iteration.has_update(view):
            return None
        if view.state is QuorumState.QUORATE:
            follower = self._follower.current
            if follower is None or follower.has_news() or self._changes or self._liveness.is_retrying:
                return None
            if not self._liveness.is_recent(current_time(), suspended()):
                return None
        return iteration.take(view)

    def _continue_iteration(self, task: Hashable) -> _Iteration:
        if self._iteration is None:
            # Return the first view immediately, unless this task has already seen the state via `current`.
            state = None
            if self._last is not None and self._last_poller == task:
                state = self._last.state
            self._iteration = _Iteration(task, state)
        self._iteration.task = task
        return self._iteration

    def _has_unseen_view(self, iteration: _Iteration) -> bool:
        """Return whether another call has found a change, so that the iterator need not wait for one."""
        return self._last is not None and iteration.has_update(self._last) and not self._liveness.is_retrying

    def _wake_iterator(self) -> None:
        if self._wakeup is not None:
            self._wakeup.set()

    # --- Queries ---

    def _is_due(self) -> bool:
        follower = self._follower.current
        return current_time() >= self._liveness.next_query or (follower is not None and follower.has_news())

    def _is_silent(self) -> bool:
        """Return whether corosync has yet to respond to a cancelled query."""
        follower = self._follower.current
        if follower is None:
            return self._liveness.is_querying
        return follower.is_silent()

    async def _wait_until_due(self, wakeup: Event | None = None) -> None:
        """Wait for a notification, for `wakeup`, or for the time of the next query."""
        delay = self._liveness.next_query - current_time()
        if delay <= 0:
            return
        follower = self._follower.current
        if follower is not None:
            with contextlib.suppress(CsError):
                await follower.wait(delay, wakeup)
        elif wakeup is not None:
            with move_on_after(delay):
                await wakeup.wait()

    async def _refresh(self) -> QuorumView | None:
        """Query corosync once, and build a view. Return None if the query must be retried."""
        self._check_open()
        result = await self._query()
        if result is None:
            return None
        view = self._view(result)
        if self._iteration is not None:
            self._iteration.add(view)
            if self._iteration.has_update(view):
                self._wake_iterator()
        self._last = view
        self._changes.clear()
        self._dropped = 0
        self._interrupted = False
        return view

    async def _query(self) -> ClusterStatus | CsError | None:
        """Return the current status, the error if the query failed, or None if it must be retried."""
        self._queried_at = boottime()
        if self._follower.current is None:
            # A cancelled handshake can't tell us whether corosync responded, so we have to try again.
            timeout = self._liveness.on_query(current_time()) - current_time()
            timeout = max(timeout, min(GRACE_PERIOD, self._liveness.timeout))
        elif await self._wait_for_late_responses():
            self._liveness.on_progress(current_time())
            timeout = self._liveness.on_query(current_time()) - current_time()
        else:
            return await self._time_out()

        try:
            with move_on_after(timeout) as scope:
                status = await self._follower.call(self._read_status)
        except CsError as error:
            self._check_open()
            if isinstance(error, BadHandle):
                raise  # Not a daemon failure: we were called from the wrong thread or after a fork.
            await self._disconnect(error)
            return error
        if scope.cancelled_caught:
            return await self._time_out()
        return await self._judge(status)

    async def _wait_for_late_responses(self) -> bool:
        """Wait until corosync has responded to any cancelled query. Return False if it times out first."""
        delay = _MIN_SILENCE_DELAY
        while self._follower.current is not None and self._is_silent():
            remaining = self._liveness.on_query(current_time()) - current_time()
            if remaining <= 0:
                return False
            await sleep(min(delay, remaining))
            delay = min(2 * delay, _MAX_SILENCE_DELAY)
        self._check_open()
        return True

    async def _connect(self) -> Follower:
        """Connect a follower, continuing where a cancelled call has stopped."""
        follower = self._connecting or Follower(self.services, self._record)
        self._connecting = follower
        count_before = follower.connection_count
        try:
            await follower.connect()
        except BaseException as error:
            if self._closed or isinstance(error, Exception):
                self._connecting = None
                await follower.aclose()
            elif follower.connection_count > count_before:
                self._liveness.on_progress(current_time())
            raise
        self._connecting = None
        return follower

    async def _stop_connecting(self) -> None:
        if self._connecting is not None:
            await self._connecting.aclose()

    async def _read_status(self, follower: Follower) -> ClusterStatus | None:
        """Return the status, or None if the daemon is busy or its responses are inconsistent."""
        self._liveness.failover = follower.failover
        try:
            status = await follower.poll(self._liveness.decision_timeout)
            if self._liveness.on_response(current_time(), suspended()):
                # corosync doesn't record a suspend as a pause, and old versions record no pauses at all.
                follower.pauses.on_resume(current_time(), follower.failover)
                status = await follower.poll(self._liveness.decision_timeout)
        except TryAgain:
            return None
        self._liveness.failover = follower.failover
        if not self._connected:
            self._connected = True
            self._connection_error = None
            self._record(Connected())
        return status

    async def _judge(self, status: ClusterStatus | None) -> ClusterStatus | CsError | None:
        """Decide whether to report the result of `_read_status`, to retry, or to give up."""
        self._check_open()
        follower = self._follower.current
        assert follower is not None
        now = current_time()
        if status is None:
            if self._liveness.on_busy(now, follower.retry_delay):
                return await self._time_out()
            return None
        if not status.being_decided:
            self._liveness.on_result(now)
        elif not self._liveness.on_pending(now, follower.decision_limit):
            return None
        return status

    async def _time_out(self) -> Timeout:
        self._check_open()
        timeout = round(self._liveness.timeout, 2)
        error = Timeout(f"corosync did not respond within {timeout:g} s; it is hung or stopped")
        follower = self._follower.current
        if follower is None or follower.inconsistent:
            # If the responses are still inconsistent, the follower's own state may be wrong, so reconnect.
            await self._disconnect(error)
        else:
            self._liveness.on_timeout(current_time())
        return error

    async def _disconnect(self, error: CsError) -> None:
        self._record_loss(error)
        self._liveness.on_disconnect(current_time() + self.services.backoff.remaining())
        await self._follower.drop(self._follower.current)

    def _record_loss(self, error: CsError) -> None:
        self._liveness.failover = None
        self._connected = False
        if type(error) is not type(self._connection_error):
            self._record(Lost(error))
        self._connection_error = error

    # --- Views ---

    def _record(self, change: Change) -> None:
        if isinstance(change, Connected | QuorumChanged):
            self._interrupted = True
        self._changes.append(change)
        if len(self._changes) > CHANGE_LIMIT:
            self._changes.popleft()
            self._dropped += 1
        self._wake_iterator()

    def _view(self, result: ClusterStatus | CsError) -> QuorumView:
        reported = None
        status = None
        error = None
        if isinstance(result, CsError):
            error = result
        else:
            reported = result
            if reported.being_decided:
                error = BeingDecided(why_undecided(reported))
            elif reported.quorum_type is QuorumType.FREE and self._require_provider:
                error = NotExist(_NO_PROVIDER)
            else:
                status = reported

        reason = None
        if status is None:
            state = QuorumState.UNKNOWN
            reason = str(error)
        elif status.quorate:
            state = QuorumState.QUORATE
        else:
            state = QuorumState.NOT_QUORATE
            reason = why_not_quorate(status) or "corosync reports that this node is not quorate"

        if self._last is not None and self._last.state is state and not self._interrupted:
            since = self._last.since
        else:
            since = current_time()
        changes = tuple(self._changes)
        return QuorumView(
            state, since, status, changes, self._dropped, error, reported, self._queried_at, reason
        )


def watch_quorum(
    address: str | os.PathLike[str] | None = None,
    *,
    patience: float | None = DEFAULT_TIMEOUT,
    require_provider: bool = True,
    server_uids: Collection[int] | None = None,
) -> QuorumWatcher:
    """Create a watcher that tracks quorum, connecting on first use and reconnecting automatically.

    ```python
    async with watch_quorum() as watcher:
        async for view in watcher:
            if not view.state:
                await stop_services()
    ```

    Every view comes from a query that started after you requested the view, and `view.changes` lists
    everything that happened since the previous view. The watcher doesn't update views in the background, so
    before acting on an old view, get a new one with `await watcher.current()`.

    Args:
        address: None for the local corosync, or an address that contains "{service}"; see
            `votequorum_ipc.ipc.connect`.
        patience: The timeout for each query in seconds, or None for no timeout. The state is UNKNOWN if the
            daemon does not respond in time. It is also UNKNOWN, with the error `BeingDecided`, if a quorum
            decision stays pending for two thirds of this time. With the default, a loop over the watcher sees
            UNKNOWN within 3 seconds either way (sooner if totem's timeouts are short).
        require_provider: Report UNKNOWN if the daemon has no quorum provider. Such a daemon always claims to
            be quorate.
        server_uids: The user ids that the server may run as. If it runs as anyone else, the state is UNKNOWN.

    Raises:
        InvalidParam: If `address` or `patience` is invalid.
    """
    locate("votequorum", address)  # validates the address
    timeout = math.inf if patience is None else patience
    if not timeout > 0:
        raise InvalidParam(f"patience must be a positive number of seconds or None, got {patience!r}")
    return QuorumWatcher(address, server_uids, timeout, require_provider, timeout * DECISION_SHARE)
