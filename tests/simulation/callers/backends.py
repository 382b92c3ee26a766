"""The backends that can call a watcher, behind one interface, so that `program` is written only once.

The library runs its real backends. We only replace the system call in which each of them blocks.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import math
import select
import selectors
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final
from unittest import mock

import trio

import votequorum_ipc
from votequorum_ipc import Timeout, blocking
from votequorum_ipc._runtime import blocking_backend

from ..schedule import cancelled_after
from .lockstep import Lockstep

Task = Callable[[], Coroutine[Any, Any, None]]


class _Async:
    """What trio and asyncio have in common.

    `next_view` and `current` return None if the call timed out or was cancelled. With `steps`, the call is
    cancelled after that many steps of the event loop.
    """

    watch_quorum = staticmethod(votequorum_ipc.watch_quorum)

    def __init__(self, lockstep: Lockstep) -> None:
        self._lockstep = lockstep

    async def next_view(self, watcher, timeout, steps):
        return await self.call(watcher.__anext__, timeout, steps)

    async def current(self, watcher, timeout, steps):
        return await self.call(watcher.current, timeout, steps)

    async def close(self, watcher):
        await watcher.aclose()

    async def block_loop(self, seconds: float) -> None:
        """Work for this long without yielding, as with `time.sleep`. Then let the other tasks take a step."""
        self._lockstep.wait(seconds=seconds)
        await self.sleep(0)


def _trio_epoll() -> select.epoll:
    """Return the epoll object of this thread's trio loop. trio has no public way to check for ready I/O."""
    return trio._core._run.GLOBAL_RUN_CONTEXT.runner.io_manager._epoll


class _TrioClock(trio.abc.Clock):
    """Parks the thread when its trio loop has nothing to run."""

    def __init__(self, lockstep: Lockstep) -> None:
        self._lockstep = lockstep

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return time.monotonic()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        poller = select.poll()
        poller.register(_trio_epoll(), select.POLLIN)
        seconds = None if deadline == math.inf else deadline - self.current_time()
        self._lockstep.wait(lambda: poller.poll(0), seconds)
        return 0


class Trio(_Async):
    """Calls inside `trio.move_on_after`."""

    sleep = staticmethod(trio.sleep)

    def run(self, main: Task) -> None:
        trio.run(main, clock=_TrioClock(self._lockstep))

    async def gather(self, tasks: list[Task]) -> None:
        async with trio.open_nursery() as nursery:
            for task in tasks:
                nursery.start_soon(task)

    async def call(self, function: Callable[[], Awaitable[Any]], timeout: float, steps: int | None) -> Any:
        step_limit = cancelled_after(steps) if steps else contextlib.nullcontext()
        with trio.move_on_after(timeout), step_limit:
            return await function()
        return None


class _Selector(selectors.EpollSelector):
    """Parks the thread when its asyncio loop has nothing to run, and counts the loop's steps."""

    def __init__(self, lockstep: Lockstep) -> None:
        super().__init__()
        self._lockstep = lockstep
        self.steps_left: dict[asyncio.Timeout, int] = {}

    def select(self, timeout=None):
        for scope in self.steps_left:
            self.steps_left[scope] -= 1
            if self.steps_left[scope] == 0 and not scope.expired():
                scope.reschedule(0)
                timeout = 0
        poll = functools.partial(super().select, 0)
        if timeout == 0:
            return poll()
        return self._lockstep.wait(poll, timeout)


class Asyncio(_Async):
    """Calls inside `asyncio.timeout`."""

    sleep = staticmethod(asyncio.sleep)

    def run(self, main: Task) -> None:
        self._selector = _Selector(self._lockstep)
        with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(self._selector)) as runner:
            runner.run(main())

    async def gather(self, tasks: list[Task]) -> None:
        await asyncio.gather(*(task() for task in tasks))

    async def call(self, function: Callable[[], Awaitable[Any]], timeout: float, steps: int | None) -> Any:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout) as scope:
                if steps:
                    self._selector.steps_left[scope] = steps
                try:
                    return await function()
                finally:
                    self._selector.steps_left.pop(scope, None)
        return None


class WaitFor(Asyncio):
    """Calls through `asyncio.wait_for`."""

    async def call(self, function: Callable[[], Awaitable[Any]], timeout: float, steps: int | None) -> Any:
        if steps:
            return await super().call(function, timeout, steps)
        with contextlib.suppress(TimeoutError):
            return await asyncio.wait_for(function(), timeout)
        return None


class Blocking:
    """Calls with `timeout=`, in one thread per task. The coroutines block, and never yield."""

    watch_quorum = staticmethod(blocking.watch_quorum)

    def __init__(self, lockstep: Lockstep) -> None:
        self._lockstep = lockstep

    def run(self, main: Task) -> None:
        poll_until = blocking_backend._poll_until

        def park_until(poll, *limits):
            return poll_until(functools.partial(self._park, poll), *limits)

        with (
            mock.patch.object(blocking_backend, "_poll_until", park_until),
            mock.patch.object(blocking_backend.BlockingBackend, "current_time", staticmethod(time.monotonic)),
        ):
            _run_to_completion(main)

    def _park(self, poll: Callable[[float], object], milliseconds: float | None) -> object:
        seconds = None if milliseconds is None else milliseconds / 1000
        return self._lockstep.wait(lambda: poll(0), seconds)

    async def sleep(self, seconds: float) -> None:
        self._lockstep.wait(seconds=seconds)

    async def gather(self, tasks: list[Task]) -> None:
        threads = [self._lockstep.start(functools.partial(_run_to_completion, task)) for task in tasks]
        for has_finished in threads:
            self._lockstep.wait(has_finished)

    async def next_view(self, watcher, timeout, _steps):
        with contextlib.suppress(Timeout):
            return watcher.next_view(timeout=timeout)
        return None

    async def current(self, watcher, timeout, _steps):
        with contextlib.suppress(Timeout):
            return watcher.current(timeout=timeout)
        return None

    async def close(self, watcher):
        watcher.close()


def _run_to_completion(task: Task) -> None:
    with contextlib.suppress(StopIteration):
        task().send(None)


Backend = Trio | Asyncio | Blocking

BACKENDS: Final[dict[str, type[Backend]]] = {
    "trio": Trio,
    "asyncio": Asyncio,
    "wait_for": WaitFor,
    "blocking": Blocking,
}
