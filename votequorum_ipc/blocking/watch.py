"""The blocking versions of `cluster_status` and `watch_quorum`.

Like a blocking client, the blocking watcher wraps an async one and runs its coroutines in the calling thread.
"""

from __future__ import annotations

import math
import os
import threading
from collections.abc import Collection, Iterator
from functools import partial
from typing import Self

from .._runtime.blocking_backend import RunLock, close_blocking, run_blocking
from ..errors import Timeout
from ..ipc import Address
from ..node._following.pending_decision import PendingDecision, track_pending
from ..node._watching.liveness import GRACE_PERIOD
from ..node.follow import cluster_status as async_cluster_status
from ..node.watch import DEFAULT_TIMEOUT
from ..node.watch import QuorumWatcher as AsyncQuorumWatcher
from ..node.watch import watch_quorum as async_watch_quorum
from ..types import ClusterStatus, QuorumView


def cluster_status(
    address: Address = None,
    *,
    require_provider: bool = True,
    server_uids: Collection[int] | None = None,
    timeout: float | None = None,
) -> ClusterStatus:
    """Connect, read this node's view of the cluster, and disconnect.

    See `votequorum_ipc.cluster_status` for the other arguments and errors.

    Raises:
        Timeout: If the call takes longer than `timeout` seconds. If corosync reports that a quorum decision
            is pending, the message lists the possible causes.
    """
    query = partial(async_cluster_status, address, require_provider=require_provider, server_uids=server_uids)
    if timeout is None or timeout == math.inf:
        return run_blocking(query())
    with track_pending() as pending:
        return run_blocking(query(), timeout, None, partial(_no_status, pending))


def _no_status(pending: PendingDecision, timeout: float, _: str) -> Timeout:
    error = pending.timeout_error(timeout)
    if error is not None:
        return error
    return Timeout(
        f"corosync did not respond within {timeout:g} s; it is hung, stopped, or still deciding quorum"
    )


def _no_change(timeout: float, _: str) -> Timeout:
    return Timeout(f"nothing has changed within {timeout:g} s")


class QuorumWatcher(Iterator[QuorumView]):
    """A thread-safe context manager and iterator that yields `QuorumView`s. Create it with `watch_quorum`.

    Any number of threads may call `current` concurrently, even while another thread iterates. Only one thread
    at a time may wait for the next view. Whenever the state differs from that of its last view, the iterator
    returns a new view, even if `current` has already reported that state. The iterating thread sees each
    entry of `changes` exactly once, either from the iterator or from its own calls to `current`.

    A daemon failure is reported as a view with the state UNKNOWN, not as an exception. If a call times out,
    no changes are lost and other callers are not affected. Once a watcher has connected, it cannot be used in
    a forked child.
    """

    def __init__(self, watcher: AsyncQuorumWatcher) -> None:
        """For internal use; call `watch_quorum` instead."""
        self._watcher = watcher
        self._lock = RunLock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def __iter__(self) -> _ViewIterator:
        aiter(self._watcher)
        return _ViewIterator(self)

    def __next__(self) -> QuorumView:
        return self.next_view()

    def next_view(self, *, timeout: float | None = None) -> QuorumView:
        """Return the next view. The first call returns immediately, and later calls wait for a change.

        If the thread was the last to call `current`, a first `next_view` waits for a change too. The first
        `for` loop starts immediately even then.

        Repeated calls detect the same changes and failures as one long call, even with a timeout of 0. A call
        can overrun its timeout; see "Watcher timeouts" in docs/reference/limits.md.

        Raises:
            Timeout: If nothing changes within `timeout` seconds.
            Busy: If another thread is already waiting for the next view.
            BadHandle: If the watcher is closed.
        """
        try:
            return run_blocking(
                self._watcher._next_view(threading.get_ident()), timeout, self._lock, _no_change
            )
        except Timeout:
            view = run_blocking(self._watcher._take_saved_view(), 0, self._lock)
            if view is None:
                raise
            return view

    def current(self, *, timeout: float | None = None) -> QuorumView:
        """Query the daemon, connecting first if necessary, and return the current view.

        Concurrent callers can share a query, but the result always comes from a query that started after you
        called this method. Each query is limited to `patience` seconds (see `watch_quorum`). If corosync has
        yet to respond to an earlier query, this method can take up to twice as long.

        Raises:
            Timeout: If the call takes longer than `timeout` seconds, including any wait for other threads. A
                shorter timeout than 50 ms is extended to 50 ms, so that a query can complete.
            BadHandle: If the watcher is closed.
        """
        if timeout is not None:
            timeout = max(timeout, GRACE_PERIOD)
        explain = partial(_no_status, self._watcher._poller.pending)
        return run_blocking(self._watcher._current(threading.get_ident()), timeout, self._lock, explain)

    def close(self) -> None:
        """Close all connections. Pending calls raise `BadHandle`. Safe to call from a signal handler."""
        close_blocking(self._watcher.aclose, None, self._lock)


class _ViewIterator(Iterator[QuorumView]):
    """Separate from the watcher, because `yield from` closes its iterator when the generator is abandoned."""

    def __init__(self, watcher: QuorumWatcher) -> None:
        self._watcher = watcher

    def __next__(self) -> QuorumView:
        return self._watcher.next_view()

    def close(self) -> None:
        """Support `contextlib.closing`. As with a handle's iterator, this has no effect."""


def watch_quorum(
    address: str | os.PathLike[str] | None = None,
    *,
    patience: float | None = DEFAULT_TIMEOUT,
    require_provider: bool = True,
    server_uids: Collection[int] | None = None,
) -> QuorumWatcher:
    """Create a watcher that tracks quorum, connecting on first use and reconnecting automatically.

    ```python
    with watch_quorum() as watcher:
        for view in watcher:
            print(view)
    ```

    See `votequorum_ipc.watch_quorum` for the arguments and errors.
    """
    watcher = async_watch_quorum(
        address, patience=patience, require_provider=require_provider, server_uids=server_uids
    )
    return QuorumWatcher(watcher)
