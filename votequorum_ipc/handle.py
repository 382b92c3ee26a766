"""The common part of all clients: calls, events, dispatch and finalizing a handle.

Strategy: a handle is a connection plus two tables, one that turns an event's id into a value and one that
explains an error in the words of the call. Events are decoded when they are consumed: by `events`, the
Pythonic way, or by `dispatch` and callbacks, as in C. Both take from the same queue.
"""

from __future__ import annotations

import functools
import sys
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, Self, TypeVar

from .errors import (
    BadHandle,
    CsError,
    CsErrorCode,
    InvalidParam,
    MessageError,
    NoSections,
    TryAgain,
    error_from_code,
)
from .ipc import Connection
from .ipc.backend import INFINITY, checkpoint
from .types import DispatchFlags
from .wire.call import Call
from .wire.header import CS_OK, message_id, reply_error

if TYPE_CHECKING:
    from .wire._typed import Message

EventT = TypeVar("EventT")
ItemT = TypeVar("ItemT")
ResponseT = TypeVar("ResponseT")


_ITEMS_AT_ONCE: Final = 32
"""How many items of an iteration are asked for together."""


Callback = Callable[[Any], Awaitable[None] | None]
"""A plain or async function that takes one event."""

Hints = Mapping[str, str]
"""What an error means, by request and code: "getinfo NOT_EXIST". The request's fields may be in braces."""


class Handle(Generic[EventT]):
    """An initialized handle: an async context manager that calls `finalize` at its end."""

    STARTS_EVENTS: ClassVar[str | None] = None
    """The call that must come before any event."""

    def __new__(cls, *args: Any, **kwargs: Any) -> Self:
        if not args:
            name = cls.__name__
            raise TypeError(
                f"{name}() opens nothing: use `async with {name}.initialize()`, or, without an event loop, "
                f"{name}.initialize() of votequorum_ipc.blocking"
            )
        return super().__new__(cls)

    def __init__(
        self,
        connection: Connection,
        decoders: Mapping[int, Callable[[bytes], EventT | None]],
        callbacks: Mapping[str, Callback | None],
        hints: Hints,
    ) -> None:
        """Not public: use `initialize`. A decoder returns None for a part of an event."""
        self.context: Any = None
        """For the program's own use; the library ignores it."""
        self._connection = connection
        self._decoders = decoders
        self._callbacks = callbacks
        self._hints = hints
        self._finalized = False
        self._events_started = self.STARTS_EVENTS is None
        self._is_iterated = False
        """Whether a task waits in an iteration for an event."""
        self._events_are_shared = False

    @property
    def connection(self) -> Connection:
        """The libqb connection underneath."""
        return self._connection

    async def finalize(self) -> None:
        """End the connection and free everything. Tasks that wait on this handle get `BadHandle`.

        Raises `BadHandle` the second time, as in C; leaving the block afterwards does not.
        """
        if self._finalized:
            raise BadHandle("this handle has already been finalized")
        self._connection.check_thread()
        self._finalized = True
        await self._connection.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        if not self._finalized:
            await self.finalize()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} on {self._connection!r}>"

    # --- events ---

    def __aiter__(self) -> AsyncIterator[EventT]:
        return self.events()

    def events(self) -> AsyncIterator[EventT]:
        """The events since `trackstart`, in order. `async for event in handle` gives the same.

        Each event goes to one task. If two tasks need all events, connect twice. The iteration never ends by
        itself, and warns if `trackstart` was not called, because no event comes before it.

        Raises `Library` when the daemon is gone, after every event that it delivered before; `BadHandle` when
        the handle is finalized; `MessageError` for an event that cannot be decoded, which is then skipped;
        `QueueFull` when the events queued here exceeded `votequorum_ipc.ipc.MAX_UNREAD_EVENT_BYTES`, which
        ends the connection; `Cpg` leaves further events to the daemon instead.

        Events are fetched while a task of this process waits on this handle, for an event or an answer.
        Otherwise they wait in the daemon: first in a ring of 12 KiB, then in its memory.
        """
        return _Events(self)

    async def next_event(self) -> EventT:
        """Wait for one event. Raises as `events` does, but may be called before `trackstart`."""
        while (event := self._decode_event(await self._connection.next_event())) is None:
            pass
        return event

    def next_event_nowait(self) -> EventT | None:
        """Return the next event if one has arrived, else None. Raises as `events` does."""
        while (raw := self._connection.next_event_nowait()) is not None:
            if (event := self._decode_event(raw)) is not None:
                return event
        return None

    async def dispatch(self, flags: DispatchFlags = DispatchFlags.BLOCKING) -> None:
        """Call the callbacks for events, as `votequorum_dispatch` and `quorum_dispatch` do.

        `flags` says how many events to dispatch, and whether to wait: see `DispatchFlags`. An event without a
        callback counts, and is dropped. Returns when another task finalizes the handle while this one waits.
        Raises `TryAgain` for ONE_NONBLOCKING when no event has arrived, `BadHandle` when a callback finalized
        the handle, `InvalidParam` for other flags, `Library` when the daemon is gone, and whatever a callback
        raises.
        """
        try:
            flags = DispatchFlags(flags)
        except ValueError:
            raise InvalidParam(f"{flags!r} is not one of DispatchFlags") from None
        waits = flags in (DispatchFlags.ONE, DispatchFlags.BLOCKING)
        once = flags in (DispatchFlags.ONE, DispatchFlags.ONE_NONBLOCKING)
        while (event := await self._event_for_dispatch(waits=waits)) is not None:
            await self._call_back(event)
            if once:
                return
        if flags is DispatchFlags.ONE_NONBLOCKING:
            raise TryAgain("no event is waiting")

    async def _event_for_dispatch(self, *, waits: bool) -> EventT | None:
        """Return the next event; None if there is none, or if another task finalizes the handle meanwhile."""
        if not waits:
            # Before an event is taken: a cancelled call must not lose one.
            await checkpoint()
            return self.next_event_nowait()
        finalized_before = self._finalized
        try:
            return await self.next_event()
        except BadHandle:
            if finalized_before or not self._finalized:
                raise
            return None

    async def _call_back(self, event: EventT) -> None:
        callback = self._callbacks.get(type(event).__name__)
        if callback is not None:
            try:
                result = callback(event)
            except TypeError as error:
                if error.__traceback__ and error.__traceback__.tb_next is None:  # it could not be called
                    error.add_note("a callback takes one argument: the event, which has the values")
                raise
            if result is not None:
                # Imported when it is needed: it takes as long as the rest of a client.
                from inspect import isawaitable

                if isawaitable(result):
                    await result
        if self._finalized:
            raise BadHandle("this handle was finalized by a callback")

    def _decode_event(self, raw: bytes) -> EventT | None:
        id_ = message_id(raw)
        decode = self._decoders.get(id_)
        if decode is None:
            raise MessageError(f"{id_} is not an event of this service", field="event.id")
        return decode(raw)

    def fileno(self) -> int:
        """Return a descriptor that polls readable while an event waits, like that of `votequorum_fd_get`.

        For other event loops: when it is readable, call `dispatch` with ALL or ONE_NONBLOCKING. It is also
        readable when the daemon is gone, and may be readable once more right after an event was taken. Do not
        read from it. Raises `BadHandle` when the handle was finalized.
        """
        return self._connection.fileno()

    # --- calls ---

    async def _call(
        self,
        call: Call[ResponseT],
        *,
        response_size: int | None = None,
        deferred: bool = False,
        undo: Callable[[ResponseT], Call[Any]] | None = None,
    ) -> ResponseT:
        """Send a request and return its decoded response.

        Args:
            call: The request, and the layout of its response.
            response_size: The maximum size of the response, if its layout has no fixed size.
            deferred: Whether the daemon may handle later requests before it responds.
            undo: Given the response, returns the call that deletes what the daemon created. That call is
                sent if this one is cancelled.

        Raises:
            CsError: The error in the daemon's response.
        """
        raw = await self._connection.request(
            call.data,
            response_size=response_size or call.response.fixed_size,
            deferred=deferred,
            undo=functools.partial(_undo_request, call, undo) if undo else None,
        )
        return self._decoded(call, raw)

    async def _call_all(self, calls: Sequence[Call[ResponseT]]) -> list[ResponseT | CsError]:
        """Pipeline several requests. Return the decoded responses, with errors in place of failed ones."""
        max_size = self._connection.max_msg_size
        responses = await self._connection.request_all(
            [call.data for call in calls],
            response_size=max((call.response.fixed_size or max_size for call in calls), default=0),
        )
        results: list[ResponseT | CsError] = []
        for call, raw in zip(calls, responses, strict=True):
            try:
                results.append(raw if isinstance(raw, CsError) else self._decoded(call, raw))
            except CsError as error:
                results.append(error)
        return results

    async def _iteration(
        self,
        begin: Call[ResponseT],
        step: Callable[[ResponseT], Call[ItemT]],
        end: Callable[[ResponseT], Call[Any]],
        *,
        most: float = INFINITY,
    ) -> list[ItemT]:
        """Return all items of an iterator in the daemon, or stop soon after `most` items.

        `step` and `end` create their calls from the response to `begin`, which has the iterator's handle.
        """
        iterator = await self._call(begin, undo=end)
        items: list[ItemT] = []
        try:
            while len(items) <= most:
                for response in await self._call_all([step(iterator)] * _ITEMS_AT_ONCE):
                    if isinstance(response, NoSections):
                        # Later responses repeat this error, or start again with the first item.
                        return items
                    if isinstance(response, CsError):
                        raise response
                    items.append(response)
            return items
        finally:
            finalize = end(iterator)
            self._connection.post(finalize.data, response_size=finalize.response.fixed_size)

    def _decoded(self, call: Call[ResponseT], raw: bytes) -> ResponseT:
        # Check the error first: the body of a failed response is missing or uninitialized.
        error = reply_error(raw)
        if error != CS_OK:
            raise error_from_code(error, self._explain(call.request.name, error, call.fields))
        return call.response.decode(raw)

    def _explain(self, name: str, error: int, fields: Mapping[str, Any]) -> str:
        try:
            code = CsErrorCode(error)
        except ValueError:
            return ""
        hint = self._hints.get(f"{name} {code.name}")
        if hint is None:
            return f"{name} was answered with {code.name} ({code.value})"
        return f"{name}: {hint.format_map(fields)}"


def _undo_request(call: Call[ResponseT], undo: Callable[[ResponseT], Call[Any]], raw: bytes) -> bytes | None:
    """Return the request that deletes what a cancelled call created, or None if that call failed."""
    if reply_error(raw) != CS_OK:
        return None
    return undo(call.response.decode(raw)).data


def event_decoder(
    layout: Message[..., ResponseT], convert: Callable[[ResponseT], EventT]
) -> dict[int, Callable[[bytes], EventT]]:
    """Return one entry of a client's table of event decoders. `convert` turns the message into the event."""

    def decode(raw: bytes) -> EventT:
        return convert(layout.decode(raw))

    return {layout.id: decode}


class _Events(AsyncIterator[EventT]):
    def __init__(self, handle: Handle[EventT]) -> None:
        self._handle = handle

    async def __anext__(self) -> EventT:
        handle = self._handle
        if not handle._events_started and not handle._finalized:
            warn(f"no event comes before {handle.STARTS_EVENTS}: call it first")
        if handle._is_iterated and not handle._events_are_shared:
            handle._events_are_shared = True
            warn("several tasks iterate over this handle, and each event goes to one of them: connect twice")
        handle._is_iterated = True
        try:
            return await handle.next_event()
        finally:
            handle._is_iterated = False


def warn(text: str) -> None:
    """Warn about the line of the program that called this library."""
    level, frame = 1, sys._getframe()
    while frame.f_back is not None and frame.f_globals["__name__"].startswith(f"{__package__}."):
        level, frame = level + 1, frame.f_back
    warnings.warn(text, stacklevel=level)
