"""Lets concurrent callers share the result of one query, without a background task.

Callers form a queue. The caller at the front runs the query, and hands its result to every caller that was
already waiting when the query started. Callers that arrived later wait for the next query, so no caller gets
a result that predates its call. If the caller that is running the query is cancelled or fails, the next one
in the queue takes over.

No locks are needed, because tasks only switch at an `await`. Threads that share a `RunLock` also take turns,
and only switch at an `await`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from ..._runtime.backend import checkpoint, current
from ..._runtime.backend_protocol import Event
from ..._runtime.silence import is_silence_limited, wait_for_daemon


class _Caller:
    def __init__(self, after: int) -> None:
        self.after = after
        """The caller only accepts a result if the query's sequence number is higher than this."""
        self.wakeup: Event = current().event()
        """Wakes the caller when a recent enough result is available, or when it is first in the queue."""

    async def wait(self) -> None:
        if is_silence_limited():
            # The caller in front is waiting for corosync on our behalf.
            await wait_for_daemon(lambda: not self.wakeup.is_set(), self.wakeup.wait)
        else:
            await self.wakeup.wait()


class SharedQuery[T]:
    """Runs at most one query at a time on behalf of any number of callers."""

    def __init__(self) -> None:
        self.started = 0
        """The number of queries started so far. This is also the sequence number of the latest query."""
        self.completed = 0
        """The sequence number of the most recent query that produced a result."""
        self._queue: dict[_Caller, None] = {}
        self._result: T

    async def run(self, query: Callable[[], Awaitable[T]], after: int) -> T:
        """Return a recent enough result, running a new query or sharing one if necessary.

        Args:
            query: Performs the query. If it raises, only the caller that ran it gets the exception.
            after: Only accept the result of a query with a higher sequence number than this. To get the
                result of a query that starts after this call, pass the current value of `started`.
        """
        if self.completed > after:
            return self._result
        caller = _Caller(after)
        try:
            self._queue[caller] = None
            if self._front() is not caller:
                await caller.wait()
            if self.completed <= after:
                await self._run_query(query)
            return self._result
        finally:
            self._queue.pop(caller, None)
            front = self._front()
            if front is not None:
                front.wakeup.set()

    def _front(self) -> _Caller | None:
        return next(iter(self._queue), None)

    async def _run_query(self, query: Callable[[], Awaitable[T]]) -> None:
        await checkpoint()  # Let tasks that are ready to run join this query.
        self.started += 1
        self._result = await query()
        self.completed = self.started
        for caller in list(self._queue):
            if caller.after < self.completed:
                caller.wakeup.set()
                del self._queue[caller]
