"""A connection to a libqb service.

Any number of tasks can share a connection. The connection itself doesn't start any tasks or threads.

`Connection` provides the public API, and delegates to three objects. `Exchange` tracks requests, responses
and events. `Waiting` schedules the tasks that are waiting on the connection. `Lifetime` owns the state (open,
closing, closed or forked) and the resources. Modules outside `ipc` must not use these objects. What they need
beyond the public API is declared in the last section of the class.

trio can raise `KeyboardInterrupt` anywhere in a task, which could leave a message half sent, or wake a task
twice. Everything that uses `Waiting` therefore runs through `Backend.call_protected` or `await_protected`.
"""

from __future__ import annotations

import contextlib
import select
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from functools import partial

from .._runtime.backend import checkpoint_after_close
from .._runtime.backend_protocol import Backend, Edges
from .._runtime.run_lock import RunLock
from .._runtime.silence import is_silence_limited, wait_for_daemon
from ..errors import BadHandle, CsError, TooBig
from ..types import TransportName
from .exchange import CallbackWaiter, PendingCall, Undo, Waiter
from .handshake import Setup
from .lifetime import Lifetime
from .resources import Resources
from .transport import FLOW_CONTROL_PAUSED, Transport
from .waiting import Waiting


class Connection:
    """An open connection to a libqb service. Use `connect` to create one.

    A connection is an async context manager. Any number of tasks may use it concurrently, in the thread that
    opened it. In other threads, and in a forked child, its methods raise `BadHandle`. Unread events are
    queued, up to `MAX_UNREAD_EVENT_BYTES`.

    All messages are `bytes` and include their header.
    """

    def __init__(
        self, setup: Setup, transport: Transport, epoll: select.epoll, edges: Edges, backend: Backend
    ) -> None:
        self.service = setup.service
        self.server_pid = setup.server.pid
        """The daemon's process id, or 0 if its pid namespace is not visible from this process."""
        self.server_uid = setup.server.uid
        """The daemon's user id, as reported by the kernel. Users that are not mapped into this user namespace
        appear as 65534."""
        self.max_msg_size = int(setup.response.max_msg_size)
        """Maximum message size in either direction, in bytes."""
        self._transport = transport
        self._epoll = epoll
        self._backend = backend
        resources = Resources(setup, transport, epoll)
        self._waiting = Waiting(resources, edges, backend)
        self._exchange = self._waiting.exchange
        self._events = self._exchange.events
        self._lifetime = Lifetime(resources, self._waiting, backend)
        self._event_observer: Callable[[bytes], None] | None = None
        self._refusal_observer: Callable[[], None] | None = None
        self._lifetime.register()

    @property
    def transport(self) -> TransportName:
        """The transport that the daemon chose. The names match corosync's `system.qb_ipc_type` setting."""
        return self._transport.name

    @property
    def has_failed(self) -> bool:
        """Whether an earlier operation found the connection broken or closed. Does no I/O."""
        return self._exchange.error is not None

    # --- requests ---

    async def request(
        self,
        message: bytes,
        *,
        response_size: int | None = None,
        deferred: bool = False,
        undo: Undo | None = None,
        rollback: Undo | None = None,
    ) -> bytes:
        """Send a request and return its response.

        The server must send exactly one response. If the call is cancelled, the connection stays usable and
        the response is dropped when it arrives.

        Args:
            message: The request.
            response_size: Maximum size of the response in bytes. Defaults to `max_msg_size`. A smaller value
                allows more requests to be in flight.
            deferred: Whether the daemon may respond to later requests first.
            undo: For requests that create something in the daemon, such as an iterator. If the call is
                cancelled, we call `undo` with the response when it arrives. `undo` returns a request that
                deletes the object, or None. That request is sent the next time a task waits on this
                connection.
            rollback: Like `undo`, for a deferred request to which the daemon responds even if we have
                disconnected by then, so that another client may receive the response. If the connection is
                closed while the request is pending, its socket stays open in the background until the
                response arrives. A process that exits before then waits for the response, and calls
                `rollback` with it.

        Raises:
            TypeError: The message is not a bytes-like object.
            TooBig: The message is larger than `max_msg_size`.
            TryAgain: The daemon has enabled flow control.
            Library: The connection to the daemon was lost.
            BadHandle: The connection is closed, or belongs to another thread, process or event loop library.
            QueueFull: The connection was closed because too many events were left unread.
        """
        await self._check_connected()
        call = self._new_call(message, response_size, deferred, undo)
        if rollback is not None:
            call.rollback = rollback
            call.deferred = True
        await self._backend.await_protected(self._run_call, call)
        if call.error is not None:
            raise call.error
        return call.response

    async def _run_call(self, call: PendingCall) -> None:
        try:
            self._waiting.start(call)
            await self._wait_for(call)
        except BaseException:
            self._abandon([call])
            raise

    async def request_all(
        self, messages: Iterable[bytes], *, response_size: int | None = None
    ) -> list[bytes | CsError]:
        """Send several requests as a batch, and wait for all responses.

        If the call is cancelled, all responses are dropped.

        Returns:
            For each request, in order, its response or the error that `request` would have raised. The error
            is `TryAgain` if flow control blocked the request, or `Library` if the daemon disconnected
            before responding.

        Raises:
            TypeError: A message is not a bytes-like object.
            TooBig: A message is larger than `max_msg_size`.
            BadHandle: Same as for `request`.
            Library: The connection had already been lost.
        """
        await self._check_connected()
        calls = [self._new_call(message, response_size) for message in messages]
        if not calls:
            await self._backend.checkpoint()
            return []
        await self._backend.await_protected(self._run_batch, calls)
        return [call.error or call.response for call in calls]

    async def request_pair(
        self,
        message: bytes,
        follow_up: Callable[[bytes], bytes | None],
        *,
        response_size: int | None = None,
        undo: Undo | None = None,
    ) -> list[bytes]:
        """Send a request and then a dependent one, with no request from another task in between.

        Args:
            message: The first request.
            follow_up: Given the first response, returns the second request, or None to skip it. This function
                may run in another task. If it raises `CsError`, no second request is sent.
            response_size: The maximum size of either response; see `request`.
            undo: Undoes the first request if the call is cancelled; see `request`. It is also used if the
                first request succeeds but the second one fails.

        Returns:
            One response for each request that was sent.
        """
        await self._check_connected()
        calls = [self._new_call(message, response_size, deferred=True, undo=undo)]

        def prepare_follow_up(response: bytes) -> PendingCall | None:
            request = follow_up(response)
            if request is None:
                return None
            calls.append(self._new_call(request, response_size))
            return calls[-1]

        calls[0].follow_up = prepare_follow_up
        try:
            await self._backend.await_protected(self._run_pair, calls)
        finally:
            calls[0].follow_up = None  # break the reference cycle
        return [call.response for call in calls]

    async def _run_pair(self, calls: list[PendingCall]) -> None:
        try:
            self._exchange.queue(calls)
            for call in calls:  # the list grows when the first response arrives
                self._waiting.send()
                await self._wait_for(call)
                if call.error is not None:
                    raise call.error
        except BaseException:
            self._abandon(calls)
            raise

    async def _run_with_probe(self, call: PendingCall, probe_call: PendingCall) -> None:
        try:
            self._waiting.send([call, probe_call])
            await self._wait_for(call)
        except BaseException:
            self._abandon([call])
            raise

    async def send(self, message: bytes, *, refuse_if_paused: bool = False) -> None:
        """Send a message that doesn't get a response, and return once it is sent.

        Never use this for a request that does get a response, because all later responses would be matched
        with the wrong calls. If the call is cancelled, the message may or may not have been sent. Raises the
        same errors as `request`. `aclose` waits until the daemon has read the message.

        Args:
            message: The message.
            refuse_if_paused: Also raise `TryAgain` if the server has temporarily stopped reading requests, as
                corosync does during synchronization.
        """
        await self._check_connected()
        call = self._new_call(message, 0)
        call.cost = 0
        call.refuse_if_paused = refuse_if_paused
        call.on_refusal = self._refusal_observer
        await self._backend.await_protected(self._run_batch, [call])
        if call.error is not None:
            raise call.error

    async def _run_batch(self, calls: Sequence[PendingCall]) -> None:
        try:
            self._waiting.send(calls)
            # Calls normally complete in order, so waiting for the last one is usually enough.
            await self._wait_for(calls[-1])
            for call in calls:
                if not call.ready:
                    await self._wait_for(call)
        except BaseException:
            self._abandon(calls)
            raise

    def _wait_for(self, call: PendingCall) -> Awaitable[None]:
        """Wait until `call` is ready. This is a regular function, to save a coroutine on every request."""
        if not is_silence_limited():
            return self._waiting.wait(call)
        return wait_for_daemon(partial(self._missing_response, call), partial(self._waiting.wait, call))

    def _missing_response(self, call: PendingCall) -> PendingCall | None:
        """Return the call that the daemon has to answer next, or None if `call` is ready."""
        if not call.ready:
            self._waiting.poll()
        if call.ready:
            return None
        return self._exchange.oldest_unanswered() or call

    def _abandon(self, calls: Iterable[PendingCall]) -> None:
        for call in calls:
            self._exchange.abandon(call)
        # If a response arrived just as we were cancelled, abandon() may have queued an undo request.
        self._waiting.send()

    def post(self, message: bytes, *, response_size: int | None = None) -> None:
        """Queue a request without waiting, and drop its response.

        This is meant for cleanup. The request reaches the daemon before any later request. If the connection
        is already lost or closed, this method does nothing; the daemon cleans up after a disconnect anyway.

        Raises:
            TypeError: The message is not a bytes-like object.
            TooBig: The message is larger than `max_msg_size`.
        """
        call = self._new_call(message, response_size)
        if self._exchange.error is None and self._lifetime.is_accessible():
            call.wanted = False
            self._backend.call_protected(self._waiting.send, [call])

    def _new_call(
        self, message: bytes, response_size: int | None, deferred: bool = False, undo: Undo | None = None
    ) -> PendingCall:
        if not isinstance(message, bytes):
            # Raise any TypeError here. An error in the transport would close the connection for all tasks.
            message = memoryview(message).tobytes()
        limit = self._transport.max_request_size
        if len(message) > limit:
            raise TooBig(f"the message is {len(message)} bytes long, but the limit is {limit}")
        if response_size is None or response_size > self.max_msg_size:
            response_size = self.max_msg_size
        return PendingCall(message, self._transport.cost(response_size), deferred, undo)

    # --- events ---

    async def next_event(self) -> bytes:
        """Wait for the next event and return it.

        Events are returned in the order in which the daemon sent them, and each goes to only one caller.
        `Library` and `QueueFull` are only raised once all earlier events have been returned.

        Raises:
            Library: The connection to the daemon was lost.
            QueueFull: Unread events exceeded `MAX_UNREAD_EVENT_BYTES`, so the connection was closed.
            BadHandle: The connection is closed, or belongs to another thread or process.
        """
        while True:
            # Checkpoint before taking the event from the queue, so that it isn't lost if we're cancelled.
            await self.wait_for_news()
            event = self.next_event_nowait()
            if event is not None:
                return event

    def next_event_nowait(self) -> bytes | None:
        """Return the next event, or None if none has arrived. Raises the same errors as `next_event`."""
        event = self.peek_event()
        if event is not None:
            self._events.remove_oldest()
            if self._event_observer is not None:
                self._event_observer(event)
        return event

    def peek_event(self) -> bytes | None:
        """Like `next_event_nowait`, but leave the event in the queue."""
        if not (self._events.size and self._lifetime.is_accessible()):
            self.queued_events()
        return self._events.peek()

    def queued_events(self) -> int:
        """Return the number of unread events.

        If the queue is empty and the connection has failed, raise the same error as `next_event`.
        """
        self._lifetime.check_open()
        self._backend.call_protected(self._waiting.poll)
        count = len(self._events)
        if not count:
            self._lifetime.check_connected()
        return count

    def leave_events(self) -> None:
        """Stop reading, instead of disconnecting, when unread events exceed `MAX_UNREAD_EVENT_BYTES`.

        Normally, we close the connection when unread events exceed that limit. After you call this method, we
        stop reading instead, and resume when your program has consumed some events. In the meantime, the
        daemon keeps new events in its own memory, without any limit. Use this if the events carry application
        data.
        """
        self._exchange.pause_when_full()

    def has_news(self) -> bool:
        """Return True if an event is pending or the connection is unusable. Doesn't consume the event."""
        if self._events.size or not self._lifetime.is_accessible():
            return True
        self._backend.call_protected(self._waiting.poll)
        return bool(self._events.size) or self._exchange.error is not None

    async def wait_for_news(self) -> None:
        """Wait until an event is pending or the connection becomes unusable.

        This doesn't consume the event. To wait on several connections, use `wait_for_any`.
        """
        await self._checkpoint_if_cancelled()
        if self.has_news():
            await self._backend.checkpoint()
            return
        await self._backend.await_protected(self._wait_for_event)

    async def _wait_for_event(self) -> None:
        waiter = Waiter()
        try:
            self._exchange.add_event_waiter(waiter)
            await self._waiting.wait(waiter)
        finally:
            self._exchange.remove_event_waiter(waiter)

    def fileno(self) -> int:
        """Return a file descriptor that is readable when an event is pending or the daemon has disconnected.

        This is for integration with other event loops, like `votequorum_fd_get`. Do not read from it.

        Raises:
            BadHandle: The connection is closed, or belongs to another thread or process.
            Library: The process is out of file descriptors.
        """
        return self._lifetime.fileno()

    @property
    def epoll(self) -> select.epoll:
        """The connection's epoll object. For internal use by `wait_for_any`."""
        return self._epoll

    # --- ownership and closing ---

    async def _checkpoint_if_cancelled(self) -> None:
        try:
            await self._backend.checkpoint_if_cancelled()
        except RuntimeError as error:
            raise self._wrong_backend() from error

    def _wrong_backend(self) -> BadHandle:
        return BadHandle(
            f"{self!r} was opened under {self._backend.name}, which is not running in this thread; open a "
            "new connection"
        )

    def check_thread(self) -> None:
        """Raise `BadHandle` if the connection belongs to another thread."""
        self._lifetime.check_thread()

    async def aclose(self) -> None:
        """Close the connection and release its resources, even if cancelled. Closing twice does nothing.

        Tasks that are waiting on the connection get `BadHandle`. If the daemon has died, we remove its files
        from /dev/shm, as libqb's client does.

        libqb drops unread requests when a client disconnects, so this first waits up to a second for the
        daemon to read the messages of `send`. It doesn't wait if it is cancelled, or if a cancellation or
        `KeyboardInterrupt` is in flight. If another exception is in flight, it logs a warning instead of
        raising `Timeout` or `Library`.

        Raises:
            BadHandle: The connection belongs to another thread.
            Timeout: The daemon has not read the last message of `send`. The connection is closed.
            Library: The connection was lost before the daemon read that message, and no earlier call has
                reported the loss. Only the shared-memory transport can detect this.
        """
        await self._lifetime.aclose(sys.exception)
        await checkpoint_after_close()

    async def __aenter__(self) -> Connection:
        return self

    async def __aexit__(self, exc_type: object, error: BaseException | None, traceback: object) -> None:
        # Only the block's own exception counts. The whole block may be inside an `except` clause.
        await self._lifetime.aclose(lambda: error)
        await checkpoint_after_close()

    def __del__(self, _is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # `_lifetime` is missing if __init__() failed. At interpreter exit, an atexit hook does the cleanup,
        # and this module's globals may already be None.
        lifetime = getattr(self, "_lifetime", None)
        if lifetime is not None and not _is_finalizing():
            lifetime.close_leaked()

    def __repr__(self) -> str:
        return repr(self._lifetime)

    # --- for the rest of the package ---

    @property
    def _run_lock(self) -> RunLock | None:
        """The lock that threads must hold to share the connection, or None if they can't share it."""
        return self._lifetime.run_lock

    @property
    def _max_request_size(self) -> int:
        """The size of the largest request that the transport can carry. It may be below `max_msg_size`."""
        return self._transport.max_request_size

    def _is_accessible(self) -> bool:
        """Return whether the connection is open, and the calling thread may use it."""
        return self._lifetime.is_accessible()

    def _is_known_unusable(self) -> bool:
        """Return whether the connection is closed or forked, or a call has reported that it is broken."""
        return self._exchange.error_is_reported or not self._lifetime.is_accessible()

    def _is_paused(self) -> bool:
        """Return whether the server has temporarily stopped reading requests."""
        self._lifetime.check_open()
        return self._transport.flow_control() == FLOW_CONTROL_PAUSED

    def _expects_response(self) -> bool:
        """Return whether the daemon owes us a response, even to a cancelled call. Does no I/O."""
        return self._exchange.expects_response()

    def _check_open(self) -> None:
        """Raise `BadHandle` if the connection is closed or belongs to another thread or process."""
        self._lifetime.check_open()

    async def _check_connected(self) -> None:
        """Check for cancellation, and raise an error if the connection is unusable."""
        try:
            await self._backend.checkpoint_if_cancelled()
        except RuntimeError as error:
            raise self._wrong_backend() from error
        if self._exchange.error is not None or not self._lifetime.is_accessible():
            # A loop that retries the call must not starve the other tasks.
            await self._backend.let_others_run()
            self._lifetime.check_connected()

    async def _request_optional(
        self, message: bytes, probe: bytes, is_probe_response: Callable[[bytes], bool], *, response_size: int
    ) -> bytes | None:
        """Send a request to which the daemon may not respond, and return its response or None.

        We also send `probe`, to which the daemon always responds. If that response arrives first, the daemon
        has skipped the other one.
        """
        await self._check_connected()
        call = self._new_call(message, response_size)
        call.is_skipped_by = is_probe_response
        probe_call = self._new_call(probe, response_size)
        probe_call.wanted = False
        await self._backend.await_protected(self._run_with_probe, call, probe_call)
        if call.error is not None:
            raise call.error
        return call.response or None

    def _remove_event(self) -> None:
        """Remove the event that `peek_event` has returned. If a signal handler raises, the event stays."""
        self._events.remove_oldest()

    def _put_back_event(self, event: bytes) -> None:
        """Make `event` the oldest unread event."""
        self._events.put_back(event)

    def _observe_events(self, observer: Callable[[bytes], None]) -> None:
        """Pass each event that `next_event` or `next_event_nowait` returns to `observer` first.

        This lets a handle see the events that its program takes directly from the connection.
        """
        self._event_observer = observer

    def _observe_refusals(self, observer: Callable[[], None]) -> None:
        """Call `observer` as soon as flow control refuses a `send`, which may be in another task."""
        self._refusal_observer = observer

    @contextlib.contextmanager
    def _notify_on_activity(self, callback: Callable[[], None]) -> Iterator[None]:
        """Call `callback` if another thread receives an event or closes the connection.

        The callback is only registered for the duration of the `with` block.
        """
        waiter = CallbackWaiter(callback)
        try:
            self._exchange.add_event_waiter(waiter)
            yield
        finally:
            self._exchange.remove_event_waiter(waiter)

    def _unlocked(self) -> AbstractContextManager[object]:
        """Return a context manager for running the program's own code; see `Backend.unlocked`."""
        return self._backend.unlocked()

    async def _close(self) -> None:
        """Like `aclose`, but not a checkpoint, and without waiting for the last message to be read."""
        await self._lifetime.aclose()
