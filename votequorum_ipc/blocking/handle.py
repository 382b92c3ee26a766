"""The base class of the blocking clients.

A blocking handle wraps an async handle. Each call runs one of the async handle's coroutines in the calling
thread. The thread holds the handle's `RunLock`, and releases it whenever the coroutine waits. If the call
times out, the coroutine is cancelled, and the handle remains usable.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import Any, Generic, Self, TypeVar

from .._handle import Handle as AsyncHandle
from .._runtime.blocking_backend import close_blocking, run_blocking, timeout_error
from .._util.exception_groups import reraise
from ..errors import Timeout
from ..types import DispatchFlags

T = TypeVar("T")
EventT = TypeVar("EventT")
_HandleT = TypeVar("_HandleT", bound="Handle[Any]")


class Handle(Generic[EventT]):
    """An initialized handle. As a context manager, it calls `finalize` on exit.

    Any number of threads may use a handle concurrently. A thread that waits for events does not delay calls
    from other threads.

    Every method that waits takes a `timeout` in seconds, which includes any time spent waiting for other
    threads. The default, None, means no limit. When the timeout expires, the method raises `Timeout` and the
    handle stays usable.

    A signal handler may call `finalize`. It may only call other methods if the signal didn't interrupt a call
    on the same handle; otherwise, they raise `Busy`. If a signal handler raises an exception such as
    `KeyboardInterrupt` while a message is being sent or received, the connection is closed and later calls
    raise `Library`.
    """

    def __new__(cls, *args: Any) -> Self:
        if not args:
            name = cls.__name__
            raise TypeError(
                f"{name} cannot be instantiated directly: use `with {name}.initialize() as handle`"
            )
        return super().__new__(cls)

    def __init__(self, handle: AsyncHandle[EventT]) -> None:
        """For internal use; call `initialize` instead."""
        self.context: Any = None
        """Arbitrary data for the application. The library does not use it."""
        self._handle = handle
        self._lock = handle.connection._run_lock

    def finalize(self, *, timeout: float | None = None) -> None:
        """Close the connection and release all resources, even if the timeout expires.

        Any `dispatch` call that is waiting in another thread returns. Other pending calls raise `BadHandle`.
        If another thread is busy encoding or decoding messages, the timeout starts once it has finished.
        In a signal handler, the connection may stay open until the handler returns. A `Cmap` first deletes
        its trackers, which can overrun the timeout by 30 ms.

        Raises:
            Timeout: Only for a `Cpg`. Its pending messages may be lost or may still be delivered.
            BadHandle: The handle has already been finalized; the C libraries report the same error. It is
                safe to call `finalize` inside a `with` block, though.
        """
        close_blocking(self._handle._finalize, timeout, self._lock, self._close_timeout)

    def close(self, *, timeout: float | None = None) -> None:
        """Like `finalize`, but do nothing if the handle has already been finalized."""
        close_blocking(self._close, timeout, self._lock, self._close_timeout)

    async def _close(self) -> None:
        if not self._handle._finalized:
            await self._handle._finalize()

    # jedi takes `Self` to mean this base class, so editors wouldn't offer the client's own methods.
    def __enter__(self: _HandleT) -> _HandleT:
        return self

    def __exit__(self, *exc_info: Any) -> None:
        close_blocking(functools.partial(self._handle.__aexit__, *exc_info), None, self._lock)

    def __repr__(self) -> str:
        return f"<blocking {type(self._handle).__name__} on {self._handle.connection!r}>"

    def _run(self, coroutine: Coroutine[Any, Any, T], timeout: float | None) -> T:
        return run_blocking(coroutine, timeout, self._lock, self._response_timeout)

    def _response_timeout(self, timeout: float, operation: str) -> Timeout:
        return self._with_hint(timeout_error(timeout, operation))

    def _event_timeout(self, timeout: float, operation: str) -> Timeout:
        return self._with_hint(Timeout(f"next_event received nothing from corosync within {timeout:g} s"))

    @staticmethod
    def _evaluated(items: Iterable[T]) -> Iterable[T]:
        """Run an iterator before a call takes the lock, because the iterator may use this handle too."""
        if isinstance(items, Iterator):
            return list(items)
        return items

    def _dispatch_timeout(self, timeout: float, operation: str) -> Timeout:
        return self._with_hint(Timeout(f"dispatch of corosync's events did not finish within {timeout:g} s"))

    def _close_timeout(self, timeout: float, operation: str) -> Timeout:
        return self._handle._close_timeout_error(f"{operation} did not finish within {timeout:g} s")

    def _with_hint(self, error: Timeout) -> Timeout:
        if self._handle.connection.has_failed:
            return error
        return Timeout(f"{error}; the handle is still usable")

    def __iter__(self) -> _EventIterator[EventT]:
        return self.events()

    __contains__ = None  # otherwise, `"key" in cmap` would iterate, and discard events forever

    def events(self, *, timeout: float | None = None) -> _EventIterator[EventT]:
        """Return an endless iterator over the events, in order. `for event in handle` is equivalent.

        Nothing arrives before you subscribe with `trackstart`, or with `track_add` for `Cmap`. For `Cpg`,
        the events of a group start with `join`. `Votequorum`, `Quorum` and `Cmap` warn if you iterate
        before subscribing.

        If several threads iterate, each event goes to only one of them. The handle only receives events while
        one of its methods is running. The rest of the time, the daemon queues them, first in a ring buffer
        and then in its own memory.

        The iterator works with `contextlib.closing`. Its `close` method has no effect: the handle stays open
        and keeps its unread events, and the iterator can still be used.

        Args:
            timeout: The maximum time to wait for each event, in seconds.

        Raises:
            Timeout: No event arrived in time. The iterator can still be used.
            Library: The connection to the daemon was lost. All earlier events are delivered first.
            BadHandle: The handle was finalized.
            MessageError: An event could not be decoded. That event is skipped.
            QueueFull: Unread events exceeded `votequorum_ipc.ipc.MAX_UNREAD_EVENT_BYTES`, so the connection
                was closed. `Cpg` never raises this, because it stops reading at that limit and lets the
                daemon queue the rest.
        """
        return _EventIterator(self, timeout)

    def next_event(self, *, timeout: float | None = None) -> EventT:
        """Wait for the next event. Raises the same errors as `events`.

        An event that has already arrived is returned even if `timeout` is 0.
        """
        return self._take_event(self._handle._next_event, timeout)

    def next_event_nowait(self) -> EventT | None:
        """Return the next event, or None if none has arrived. Raises the same errors as `events`."""

        async def take() -> EventT | None:
            return self._handle.next_event_nowait()

        return self._take_event(take, None)

    def _take_event(self, take: Callable[[], Coroutine[Any, Any, T]], timeout: float | None) -> T:
        """Run `take`. If a signal handler raises an exception after that, put the event back."""
        event: Any = None

        async def remember() -> None:
            nonlocal event
            event = await take()

        async def put_back() -> None:
            self._handle._put_back(event)

        try:
            run_blocking(remember(), timeout, self._lock, self._event_timeout)
        except BaseException:
            if event is not None:
                self._run(put_back(), None)
            raise
        taken: T = event
        return taken

    def dispatch(
        self, flags: DispatchFlags = DispatchFlags.BLOCKING, *, timeout: float | None = None
    ) -> None:
        """Pass incoming events to their callbacks, like the C library's `*_dispatch` function.

        Nothing arrives before you subscribe with `trackstart`, or with `track_add` for `Cmap`. For `Cpg`,
        the events of a group start with `join`.

        Callbacks run in the calling thread without any lock held, and may make calls on this handle. If a
        callback raises an exception, it propagates to the caller. An event without a callback counts as
        dispatched, and is dropped. If another thread finalizes the handle, the call returns.

        Args:
            flags: How many events to dispatch, and whether to wait for them.
            timeout: The time limit for the whole call, in seconds. A callback that is already running is not
                interrupted when the time runs out.

        Raises:
            TryAgain: `flags` is ONE_NONBLOCKING and no event is pending.
            BadHandle: The handle was finalized before the call, or by this thread during a callback.
            InvalidParam: `flags` is not a `DispatchFlags` value.
            Library: The connection to the daemon was lost.
            MessageError: An event could not be decoded. That event is skipped.
            QueueFull: Too many events were unread, so the connection was closed; see `events`.
            Timeout: `timeout` expired.
        """
        self._handle.connection._check_open()
        try:
            coroutine = self._handle._dispatch(flags, _is_coroutine)
            run_blocking(coroutine, timeout, self._lock, self._dispatch_timeout)
        except RuntimeError as error:
            if isinstance(error.__cause__, StopIteration):
                reraise(error.__cause__)  # a callback raised it, and a coroutine can't pass it on
            raise

    def fileno(self) -> int:
        """Return a file descriptor that is readable while an event is pending, like C's `*_fd_get`.

        This is for `select` and event loops. When it is readable, call `dispatch` with ALL or
        ONE_NONBLOCKING. It is also readable after the daemon has disconnected, and may be spuriously readable
        just after an event was consumed. Do not read from it.

        Raises:
            BadHandle: The handle was finalized.
        """

        async def get_fileno() -> int:
            return self._handle.fileno()

        return self._run(get_fileno(), None)


def _is_coroutine(result: object) -> bool:
    """Other awaitables, such as a task that a callback has started, belong to the program's event loop."""
    return isinstance(result, Coroutine)


class _EventIterator(Iterator[EventT]):
    """An iterator over events. Unlike a generator, it can still be used after it has raised `Timeout`."""

    def __init__(self, handle: Handle[EventT], timeout: float | None) -> None:
        self._handle = handle
        self._timeout = timeout

    def __next__(self) -> EventT:
        return self._handle._take_event(self._next_event, self._timeout)

    def close(self) -> None:
        """Support `contextlib.closing`. The iterator holds no resources or events, so it stays usable.

        `yield from` also calls this when its generator is abandoned. If that ended the iteration, a later
        loop over the same iterator would silently miss all events.
        """

    async def _next_event(self) -> EventT:
        async_handle = self._handle._handle
        try:
            async_handle._start_iteration_step()
            return await async_handle._next_event()
        finally:
            async_handle._is_iterated = False
