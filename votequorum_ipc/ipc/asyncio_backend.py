"""Waiting under asyncio, and under compatible loops such as uvloop.

Strategy: a suspended task waits for a future. The task that does a connection's I/O waits for its epoll
descriptor, which stays registered with the loop from one wait to the next. An edge while no task waits
removes the registration. asyncio cancels by throwing CancelledError once, even into a task that was woken and
has not run yet. So nothing here assumes that a satisfied wait also returns.
"""

from __future__ import annotations

import asyncio
import contextlib
import select
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from typing import TYPE_CHECKING, Any, Final, Self

from .backend import INFINITY, TaskGroup
from .tasks import first_with_news

if TYPE_CHECKING:
    from _typeshed import HasFileno


class _Scope:
    """A deadline; counts `Task.cancel` and `Task.uncancel` as `asyncio.timeout` does."""

    def __init__(self, seconds: float) -> None:
        self.cancelled_caught = False
        self._expired = False
        self._seconds = seconds
        self._timer: asyncio.TimerHandle | None = None

    def __enter__(self) -> Self:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError(
                "asyncio can only cancel tasks, and this runs outside of one: await it in a task"
            )
        self._task = task
        self._cancelling = task.cancelling()
        """Cancellations of the task that are not this scope's."""
        if self._seconds < INFINITY:
            self._timer = asyncio.get_running_loop().call_later(max(0, self._seconds), self._expire)
        return self

    def cancel(self) -> None:
        """End the block at its next wait."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(0, self._expire)

    def _expire(self) -> None:
        if not self._expired:
            self._expired = True
            self._task.cancel()

    def __exit__(self, exc_type: type[BaseException] | None, *_: object) -> bool:
        if self._timer is not None:
            self._timer.cancel()
        if self._expired and self._task.uncancel() <= self._cancelling:
            self.cancelled_caught = exc_type is asyncio.CancelledError
        self._expired = True  # a later `cancel` must not end anything else
        return self.cancelled_caught


def _set(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


class _Edges:
    """See `Edges`."""

    def __init__(self, epoll: select.epoll) -> None:
        self._epoll = epoll
        self._loop: asyncio.AbstractEventLoop | None = None
        """Where the descriptor is registered."""
        self._edge: asyncio.Future[None] | None = None

    async def wait(self, seconds: float | None) -> None:
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._leave()
            loop.add_reader(self._epoll.fileno(), self._on_edge)
            self._loop = loop
        edge = self._edge = loop.create_future()
        timer = None if seconds is None else loop.call_later(seconds, self.interrupt)
        try:
            await edge
        finally:
            self._edge = None
            if timer is not None:
                timer.cancel()

    def _on_edge(self) -> None:
        if self._edge is None:
            # An epoll descriptor stays readable until someone looks, which the next I/O task does.
            self._leave()
        else:
            _set(self._edge)

    def interrupt(self) -> None:
        if self._edge is not None:
            _set(self._edge)

    def close(self) -> None:
        self._leave()

    def _leave(self) -> None:
        if self._loop is not None and not self._loop.is_closed():
            self._loop.remove_reader(self._epoll.fileno())
        self._loop = None


class AsyncioBackend:
    """See `Backend`."""

    name: Final = "asyncio"
    edges: Final = _Edges
    resume = staticmethod(_set)
    wait_for_any = staticmethod(first_with_news)
    lock: Final = asyncio.Lock

    def current_time(self) -> float:
        return asyncio.get_running_loop().time()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @types.coroutine
    def checkpoint(self) -> Generator[None, None, None]:
        yield  # what asyncio.sleep(0) amounts to

    let_others_run = checkpoint

    async def checkpoint_if_cancelled(self) -> None:
        # asyncio delivers a cancellation at the next wait, not before.
        asyncio.get_running_loop()

    def move_on_after(self, seconds: float) -> _Scope:
        return _Scope(seconds)

    async def shielded(self, function: Callable[[], Coroutine[Any, Any, None]]) -> None:
        task = asyncio.get_running_loop().create_task(function())
        # `asyncio.run` cancels every registered task at its end.
        asyncio.tasks._unregister_task(task)
        cancelled = None
        while not task.done():
            try:
                await asyncio.shield(task)
            except asyncio.CancelledError as error:
                cancelled = error
            except BaseException:
                pass
        if cancelled is not None and not task.cancelled():
            raise cancelled
        task.result()

    async def wait_readable(self, sock: HasFileno) -> None:
        loop = asyncio.get_running_loop()
        await self._wait_for(sock, loop.add_reader, loop.remove_reader)

    async def wait_writable(self, sock: HasFileno) -> None:
        loop = asyncio.get_running_loop()
        await self._wait_for(sock, loop.add_writer, loop.remove_writer)

    async def _wait_for(self, sock: HasFileno, add: Callable[..., Any], remove: Callable[[int], Any]) -> None:
        descriptor = sock.fileno()
        future = asyncio.get_running_loop().create_future()
        add(descriptor, _set, future)
        try:
            await future
        finally:
            remove(descriptor)

    async def suspend(self, waiter: Any, suspended: dict[Any, Any]) -> None:
        suspended[waiter] = future = asyncio.get_running_loop().create_future()
        try:
            await future
        except BaseException:
            # It may have been woken before it was cancelled.
            suspended.pop(waiter, None)
            raise

    @contextlib.asynccontextmanager
    async def tasks(self) -> AsyncIterator[TaskGroup]:
        with _Scope(INFINITY) as scope:
            async with asyncio.TaskGroup() as group:
                yield lambda function, *args: group.create_task(function(*args)), scope.cancel

    def closing(self, descriptor: Any) -> None:
        with contextlib.suppress(RuntimeError):
            asyncio.get_running_loop().remove_reader(descriptor)


BACKEND: Final = AsyncioBackend()
