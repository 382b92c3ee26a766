"""The base class of the blocking clients.

A blocking handle wraps an async handle. Each call runs one of the async handle's coroutines in the calling
thread. The thread holds the handle's `RunLock`, and releases it whenever the coroutine waits. If the call
times out, the coroutine is cancelled, and the handle remains usable.
"""

from __future__ import annotations

import functools
import inspect
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any, Generic, Self, TypeVar

from .._runtime.blocking_backend import RunLock, close_blocking, run_blocking, timeout_error
from ..errors import BadHandle, Timeout, TryAgain
from ..handle import Handle as AsyncHandle
from ..handle import explain_callback_error, parse_dispatch_flags
from ..types import DispatchFlags

T = TypeVar("T")
EventT = TypeVar("EventT")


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
        self._lock = handle.connection._lifetime.run_lock
        self._finalized_by: int | None = None
        """The thread that finalized the handle."""

    def finalize(self, *, timeout: float | None = None) -> None:
        """Close the connection and release all resources, even if the timeout expires.

        Any `dispatch` call that is waiting in another thread returns. Other pending calls raise `BadHandle`.

        Raises:
            BadHandle: The handle has already been finalized; the C libraries report the same error. It is
                safe to call `finalize` inside a `with` block, though.
        """
        self._finalized_by = threading.get_ident()
        close_blocking(self._handle.finalize, timeout, self._lock)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self._finalized_by = threading.get_ident()
        close_blocking(functools.partial(self._handle.__aexit__, *exc_info), None, self._lock)

    def __repr__(self) -> str:
        return f"<blocking {type(self._handle).__name__} on {self._handle.connection!r}>"

    def __iter__(self) -> Iterator[EventT]:
        return self.events()

    def events(self, *, timeout: float | None = None) -> Iterator[EventT]:
        """Return an endless iterator over the events, in order. `for event in handle` is equivalent.

        If several threads iterate, each event goes to only one of them. The handle only receives events while
        one of its methods is running. The rest of the time, the daemon queues them, first in a 12 KiB ring
        and then in its own memory.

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
        return self._take_event(self._handle._wait_for_event, timeout)

    def _take_event(self, wait: Callable[[], Coroutine[Any, Any, None]], timeout: float | None) -> EventT:
        deadline = _Deadline(timeout)
        while True:
            deadline.run(wait(), self._lock)
            # We pop the event last, so that a KeyboardInterrupt can't make us lose it. Since we no longer
            # hold the lock, another thread might have taken the event already. In that case, we wait for the
            # next one.
            try:
                return self._handle._ready.popleft()[0]
            except IndexError:
                continue

    def next_event_nowait(self) -> EventT | None:
        """Return the next event, or None if none has arrived. Raises the same errors as `events`."""
        while run_blocking(self._handle._fetch_event_to_dispatch(wait=False), None, self._lock):
            try:
                return self._handle._ready.popleft()[0]
            except IndexError:
                continue  # another thread got the event first
        return None

    def dispatch(
        self, flags: DispatchFlags = DispatchFlags.BLOCKING, *, timeout: float | None = None
    ) -> None:
        """Pass incoming events to their callbacks, like `votequorum_dispatch` and `quorum_dispatch`.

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
        """
        wait, only_one = parse_dispatch_flags(flags)
        deadline = _Deadline(timeout)
        has_dispatched = False
        while self._fetch_event_to_dispatch(wait, deadline, has_dispatched):
            try:
                event, callback = self._handle._ready.popleft()
            except IndexError:
                continue  # another thread got the event first
            if callback is not None:
                try:
                    result = callback(event)
                except TypeError as error:
                    explain_callback_error(error)
                    raise
                if result is not None and inspect.isawaitable(result):
                    deadline.run(_await(result), None)
            if self._finalized_by == threading.get_ident():
                raise BadHandle("this handle was finalized by a callback")
            if only_one:
                return
            has_dispatched = True
        if only_one and not wait:
            raise TryAgain("no event is pending")

    def _fetch_event_to_dispatch(self, wait: bool, deadline: _Deadline, has_dispatched: bool) -> bool:
        """Fetch the next event for `dispatch`. Return False if `dispatch` should stop instead."""
        try:
            has_event = deadline.run(self._handle._fetch_event_to_dispatch(wait=wait), self._lock)
        except BadHandle:
            if has_dispatched and self._handle._finalized:
                return False  # another thread finalized the handle between two events
            raise
        if not has_event or self._handle._finalized:
            return False
        if has_dispatched:
            deadline.check()
        return True

    def fileno(self) -> int:
        """Return a file descriptor that is readable while an event is pending, like `votequorum_fd_get`.

        This is for `select` and event loops. When it is readable, call `dispatch` with ALL or
        ONE_NONBLOCKING. It is also readable after the daemon has disconnected, and may be spuriously readable
        just after an event was consumed. Do not read from it.

        Raises:
            BadHandle: The handle was finalized.
        """

        async def get_fileno() -> int:
            return self._handle.fileno()

        return run_blocking(get_fileno(), None, self._lock)


class _EventIterator(Iterator[EventT]):
    """An iterator over events. Unlike a generator, it can still be used after it has raised `Timeout`."""

    def __init__(self, handle: Handle[EventT], timeout: float | None) -> None:
        self._handle = handle
        self._timeout = timeout

    def __next__(self) -> EventT:
        return self._handle._take_event(self._wait_for_event, self._timeout)

    async def _wait_for_event(self) -> None:
        async_handle = self._handle._handle
        try:
            async_handle._start_iteration_step()
            await async_handle._wait_for_event()
        finally:
            async_handle._is_iterated = False


class _Deadline:
    """A timeout that is shared by several calls to `run_blocking`."""

    def __init__(self, timeout: float | None) -> None:
        self._timeout = timeout
        self._start = time.monotonic()

    def run(self, coroutine: Coroutine[Any, Any, T], lock: RunLock | None) -> T:
        if self._timeout is None:
            return run_blocking(coroutine, None, lock)
        try:
            return run_blocking(coroutine, self._start + self._timeout - time.monotonic(), lock)
        except Timeout:
            raise timeout_error(self._timeout) from None

    def check(self) -> None:
        if self._timeout is not None and time.monotonic() >= self._start + self._timeout:
            raise timeout_error(self._timeout)


async def _await(awaitable: Awaitable[None]) -> None:
    await awaitable
