"""Makes the calls on a handle take effect in the order in which they began.

A connection sends requests in order, so a call only has to wait if an earlier call is delayed before it can
hand its last request to the connection. A lock would make every call wait for the previous one to finish,
which takes several turns of the event loop.

An unfinished call is in one of two states:

- Sending. Its request is in the connection's queue, or has been sent. Later calls may follow immediately.
- Delayed. Later calls must wait. The call is waiting for an earlier one, needs several requests, or must be
  repeated because flow control has refused it.

Every sending call began before every delayed one.
"""

from __future__ import annotations

import collections
import itertools
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, NewType

from .connection import Connection
from .waiting import reject_closed_loop

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

Turn = NewType("Turn", object)
"""Identifies a call."""

_WAKE_BATCH_SIZE: Final = 256
"""Maximum number of delayed tasks that we wake together. If each call only woke the next one, tasks that call
in a loop would rejoin the queue as fast as it drains, and it would never become empty again."""


class CallOrder:
    """Orders calls on one connection. Each call must use `wait` or `hold` before its first `await`."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._backend = connection._backend
        # Threads that wake together run in any order, so most of them would only go back to sleep.
        self._wake_batch_size = 1 if self._backend.name == "blocking" else _WAKE_BATCH_SIZE
        self._sending: dict[Turn, None] = {}
        self._delayed: collections.OrderedDict[Turn, bool] = collections.OrderedDict()
        """For each delayed call, oldest first: whether it keeps delaying the others once its turn comes."""
        self._suspended: dict[Turn, Any] = {}
        """The backend's resume token for each call that is waiting for its turn."""
        self._loop: AbstractEventLoop | None = None
        """The asyncio loop of the unfinished calls."""

    def run[*Args, T](self, function: Callable[[Turn, *Args], Awaitable[T]], *args: *Args) -> Awaitable[T]:
        """Await `function(turn, *args)`. The turn ends when the function exits."""
        return self._backend.await_protected(self._run, function, *args)

    async def _run[*Args, T](self, function: Callable[[Turn, *Args], Awaitable[T]], *args: *Args) -> T:
        if not self._sending and not self._delayed:
            self._loop = self._backend.closable_loop()
        turn = Turn(object())
        try:
            try:
                return await function(turn, *args)
            finally:
                self._end(turn)
        except BaseException:
            self._end(turn)  # a signal handler may have interrupted the first attempt
            raise

    async def wait(self, turn: Turn) -> None:
        """Wait until no earlier call is delayed. The caller must then send its request without waiting."""
        if self._delayed and turn not in self._sending:
            await self._wait_until_first(turn, is_exclusive=False)
            self._release(turn)
        self._sending[turn] = None

    async def hold(self, turn: Turn) -> None:
        """Wait until every earlier call has finished, and delay later calls until `wait` or the turn's end.

        It isn't enough that the earlier calls are sending, because flow control can still refuse them.
        """
        if turn in self._sending:
            self.delay_sending_calls()
        await self._wait_until_first(turn, is_exclusive=True)
        while self._sending:
            self.delay_sending_calls()
            await self._wait_until_first(turn, is_exclusive=True)

    def delay_sending_calls(self) -> None:
        """Make later calls wait for the sending ones, until those have finished or sent their requests again.

        Call this as soon as flow control refuses a request. If that were left to the refused call, a new call
        could begin before its task resumes.
        """
        while self._sending:
            turn, _ = self._sending.popitem()
            self._delayed[turn] = False
            self._delayed.move_to_end(turn, last=False)

    async def _wait_until_first(self, turn: Turn, *, is_exclusive: bool) -> None:
        if self._delayed:
            await self._connection._check_connected()  # in a forked child, earlier calls never finish
            await reject_closed_loop(self._loop, self._backend)
        self._delayed[turn] = is_exclusive
        while self._first() is not turn:
            await self._backend.suspend(turn, self._suspended)

    def _first(self) -> Turn | None:
        return next(iter(self._delayed), None)

    def _end(self, turn: Turn) -> None:
        self._sending.pop(turn, None)
        if self._delayed:
            self._release(turn)

    def _release(self, turn: Turn) -> None:
        self._delayed.pop(turn, None)
        if self._first() not in self._suspended:
            return
        for waiting, is_exclusive in itertools.islice(self._delayed.items(), self._wake_batch_size):
            if waiting in self._suspended:
                self._backend.resume(self._suspended.pop(waiting))
            if is_exclusive:
                break
