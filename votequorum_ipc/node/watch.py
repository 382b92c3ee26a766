"""Implements `watch_quorum`, which keeps tracking quorum across daemon restarts.

The watcher has no background task. Each call processes the notifications that have arrived and queries the
current state (see `follow`). When the connection is lost, the state becomes UNKNOWN immediately and the next
call reconnects. While a task is iterating over the watcher, we also poll every second, because a hung daemon
sends no notifications.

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
from collections.abc import AsyncIterator, Collection, Coroutine, Hashable, Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from functools import partial
from typing import Any, Final

from .._runtime import backend
from .._runtime.backend import current_time, move_on_after, sleep
from .._runtime.backend_protocol import Event
from .._runtime.preload import survive_upgrades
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
    RingId,
)
from .explain import why_undecided
from .failover import FailoverTimes
from .follow import Follower
from .services import Reconnecting, Services
from .sharing import SharedQuery

CHANGE_LIMIT: Final = 10_000
"""Maximum number of changes in one view. If there are more, we discard the oldest ones and report how many in
`QuorumView.dropped`."""

DEFAULT_TIMEOUT: Final = 1.5
"""The default timeout for one query, in seconds."""

PATIENCE: Final = DEFAULT_TIMEOUT  # former name

_DECISION_SHARE: Final = 2 / 3
"""The fraction of its timeout that a query may spend waiting for a pending quorum decision."""

_POLL_INTERVAL: Final = 1.0
"""The maximum interval between queries while a task is iterating over the watcher, in seconds."""

_BUSY_RETRY_DELAY: Final = 0.1
"""Seconds before a query is retried after `TryAgain`."""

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
        self._changes: collections.deque[Change] = collections.deque()
        self._dropped = 0

    def add(self, view: QuorumView) -> None:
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
    doesn't lose any changes or affect other callers.
    """

    def __init__(
        self,
        address: str | os.PathLike[str] | None,
        server_uids: Collection[int] | None,
        patience: float,
        require_provider: bool,
        decision: float,
    ) -> None:
        survive_upgrades()
        self.services = Services(address, server_uids)
        """The watcher's connections to cfg and cmap. For internal use by `Observer`."""
        self._timeout = patience
        self._decision_timeout = decision
        self._require_provider = require_provider
        self._closed = False

        self._follower = Reconnecting(
            self.services.backoff,
            lambda: Follower.connect(self.services, self._record),
            Follower.aclose,
            limits=(),
            lost=self._record_loss,
        )
        self._connected = False
        self._connection_error: CsError | None = None
        self._timed_out = False
        """Whether a query has timed out since the last response."""
        self._responded_at = math.inf
        self._suspended_before = suspended()
        """The total time that the machine had spent suspended, as of the last response."""
        self._stale_ring: tuple[RingId, float] | None = None
        """The id of a ring that may be stale, and the time at which we can trust that ring again. This is
        None unless corosync has recently hung or the machine was suspended."""

        self._changes: collections.deque[Change] = collections.deque()
        """The changes to report in the next view."""
        self._dropped = 0
        self._interrupted = False
        """Whether the state has changed since the last view, even if it has changed back."""
        self._queried_at = 0.0
        self._last: QuorumView | None = None

        self._queries: SharedQuery[QuorumView] = SharedQuery()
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

    def __anext__(self) -> Coroutine[Any, Any, QuorumView]:
        """Return the next view. The first call returns immediately, and later calls wait for a change.

        Raises:
            Busy: If another task is already waiting for the next view.
            BadHandle: If the watcher is closed.
        """
        # Identify the task now, because `asyncio.wait_for` may run the coroutine in a temporary task.
        try:
            task = backend.current().current_task()
        except RuntimeError:
            task = None
        return self._next_view(task)

    async def current(self) -> QuorumView:
        """Query the daemon, connecting first if necessary, and return the current view.

        Concurrent callers share a query, but your result always comes from a query that started after you
        called this method. Each query is limited by the timeout that you passed to `watch_quorum`. If an
        earlier query is still running, it has to finish first, so the call can take up to twice that long.

        Raises:
            BadHandle: If the watcher is closed.
        """
        return await self._current(self._queries.started)

    async def _current(self, queries_before_call: int) -> QuorumView:
        with self._calling():
            view = await self._queries.run(self._refresh, after=queries_before_call)
        task = backend.current().current_task()
        self._last_poller = task
        if self._iteration is not None and self._iteration.task == task and not self._iterating:
            return self._iteration.take(view)
        return view

    async def aclose(self) -> None:
        """Close all connections. Pending calls raise `BadHandle`."""
        self._closed = True
        self._wake_iterator()
        async with contextlib.aclosing(self.services):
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

    async def _next_view(self, task: Hashable = None) -> QuorumView:
        with self._calling():
            if self._iterating:
                raise Busy("another task is already iterating over this watcher; use current() instead")
            iteration = self._continue_iteration(task)
            queries_before_call = self._queries.started
            try:
                self._iterating = True
                while True:
                    await self._wait_until_due(iteration)
                    # Join a query that is in flight, but do not reuse one that has already completed.
                    after = max(queries_before_call, self._queries.completed)
                    view = await self._queries.run(self._refresh, after=after)
                    if iteration.has_update(view):
                        return iteration.take(view)
            finally:
                self._iterating = False
                self._wakeup = None

    def _continue_iteration(self, task: Hashable) -> _Iteration:
        if task is None:
            task = backend.current().current_task()
        if self._iteration is None:
            # Return the first view immediately, unless this task has already seen the state via `current`.
            state = None
            if self._last is not None and self._last_poller == task:
                state = self._last.state
            self._iteration = _Iteration(task, state)
        self._iteration.task = task
        return self._iteration

    async def _wait_until_due(self, iteration: _Iteration) -> None:
        """Wait for a notification, for a change found by another caller, or for the next regular poll."""
        if self._last is None or self._changes or iteration.has_update(self._last):
            return
        self._wakeup = backend.current().event()
        follower = self._follower.current
        if follower is None:
            with move_on_after(self.services.backoff.remaining()):
                await self._wakeup.wait()
        elif not self._timed_out:
            # With short totem timeouts, poll often enough to detect a hang before the other nodes do.
            interval = min(_POLL_INTERVAL, follower.failover.lost / 4)
            with contextlib.suppress(CsError):
                await follower.wait(interval, self._wakeup)

    def _wake_iterator(self) -> None:
        if self._wakeup is not None:
            self._wakeup.set()

    # --- Queries ---

    async def _refresh(self) -> QuorumView:
        """Query corosync once, and build a view from the result and any recorded changes."""
        self._check_open()
        view = self._view(await self._query())
        if self._iteration is not None:
            self._iteration.add(view)
            if self._iteration.has_update(view):
                self._wake_iterator()
        self._last = view
        self._changes.clear()
        self._dropped = 0
        self._interrupted = False
        return view

    def _timeouts(self) -> tuple[float, float]:
        """Return the timeout for a whole query, and how much of it to spend waiting for a quorum decision.

        The default timeout is capped at half the time that it takes the other nodes to declare this node
        dead. A timeout other than `DEFAULT_TIMEOUT` is never reduced.
        """
        if self._timeout != DEFAULT_TIMEOUT or self._follower.current is None:
            return self._timeout, self._decision_timeout
        timeout = min(DEFAULT_TIMEOUT, self.failover.lost / 2)
        return timeout, timeout * _DECISION_SHARE

    async def _query(self) -> ClusterStatus | CsError:
        """Return the current status, or the error if the query failed."""
        self._queried_at = boottime()
        timeout, decision_timeout = self._timeouts()
        with move_on_after(timeout):
            try:
                status = await self._follower.call(partial(self._read_status, decision_timeout))
            except CsError as error:
                self._check_open()
                if isinstance(error, BadHandle):
                    raise  # Not a daemon failure: we were called from the wrong thread or after a fork.
                self._record_loss(error)
                await self._follower.drop(self._follower.current)
                return error
            self._record_response()
            return self._distrust_stale_ring(status)

        self._check_open()
        error = Timeout(f"corosync did not respond within {round(timeout, 2):g} s; it is hung or stopped")
        follower = self._follower.current
        if follower is None or follower.inconsistent:
            # If the responses are still inconsistent, the follower's own state may be wrong, so reconnect.
            self._record_loss(error)
            await self._follower.drop(follower)
        else:
            self._timed_out = True
        return error

    async def _read_status(self, decision_timeout: float, follower: Follower) -> ClusterStatus:
        while True:
            try:
                await self._detect_stale_ring(follower)
                status = await follower.read(decision_timeout)
                break
            except TryAgain:
                await sleep(_BUSY_RETRY_DELAY)
        if not self._connected:
            self._connected = True
            self._connection_error = None
            self._record(Connected())
        return status

    async def _detect_stale_ring(self, follower: Follower) -> None:
        """Mark the ring as stale if this node was unresponsive for longer than the token timeout.

        This happens if corosync hangs or the machine is suspended. The other nodes may have formed a new ring
        in the meantime, but when corosync resumes, it still reports its old quorum decision.
        """
        absence = suspended() - self._suspended_before
        if self._timed_out:
            absence += current_time() - self._responded_at
        if absence > follower.failover.token:
            status = await follower.read(0)
            self._stale_ring = (status.ring_id, current_time() + follower.failover.lost)
            self._record_response()

    def _distrust_stale_ring(self, status: ClusterStatus) -> ClusterStatus:
        """If `_detect_stale_ring` has marked this status's ring as stale, report the decision as pending."""
        if self._stale_ring is None:
            return status
        ring_id, until = self._stale_ring
        if status.ring_id != ring_id or current_time() >= until:
            self._stale_ring = None
            return status
        return replace(status, quorate=False, margin=None, being_decided=True)

    def _record_response(self) -> None:
        self._timed_out = False
        self._responded_at = current_time()
        self._suspended_before = suspended()

    def _record_loss(self, error: CsError) -> None:
        self._connected = False
        self._timed_out = False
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

        if status is None:
            state = QuorumState.UNKNOWN
        elif status.quorate:
            state = QuorumState.QUORATE
        else:
            state = QuorumState.NOT_QUORATE

        if self._last is not None and self._last.state is state and not self._interrupted:
            since = self._last.since
        else:
            since = current_time()
        changes = tuple(self._changes)
        return QuorumView(state, since, status, changes, self._dropped, error, reported, self._queried_at)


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
            decision stays pending for two thirds of this time. With the default, an `async for` loop sees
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
    return QuorumWatcher(address, server_uids, timeout, require_provider, timeout * _DECISION_SHARE)
