"""Run one test coroutine under trio, under asyncio, and without an event loop (blocking).

  @all_backends()
  async def test_something(daemon: Daemon) -> None: ...

  @all_backends(without={"blocking": "it takes two tasks"})
  async def test_something_with_tasks() -> None:
      async with task_group() as group: ...

A fixture that must be entered inside the loop returns an `AsyncFixture`; the test gets what that yields.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any, Protocol

import pytest
import trio
import trio.testing

from votequorum_ipc._runtime import backend, blocking_backend

Test = Callable[..., Coroutine[Any, Any, None]]


def _run_in_uvloop(main: Callable[[], Coroutine[Any, Any, None]]) -> None:
    uvloop = pytest.importorskip("uvloop")
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main())


RUNNERS: dict[str, Callable[[Callable[[], Coroutine[Any, Any, None]]], None]] = {
    "trio": trio.run,
    "asyncio": lambda main: asyncio.run(main()),
    "blocking": lambda main: blocking_backend.run_blocking(main()),
    "uvloop": _run_in_uvloop,
}

LOOPS_IMPORTED = "{'trio', 'asyncio', 'sniffio', 'outcome'} & {*sys.modules} - construct_imports"
"""For a program that starts with `WATCH_IMPORTS`: an expression for the event loops it has imported.

Imports by construct do not count: since Python 3.14 its `pdb` imports asyncio.
"""
WATCH_IMPORTS = "import construct, sys; construct_imports = {*sys.modules}\n"

TASKS = "the test needs concurrent tasks, which the blocking backend does not have"


@dataclass(frozen=True)
class AsyncFixture:
    """A fixture value that has to be opened inside the test's event loop."""

    open: Callable[[], AbstractAsyncContextManager[Any]]


def all_backends(
    *, without: Mapping[str, str] | None = None, uvloop: bool = False
) -> Callable[[Test], Callable[..., None]]:
    """Run a test under each backend.

    `without` maps each backend to skip to the reason for skipping it. `uvloop` adds a run under uvloop.
    """
    left_out = {*(without or {}), *([] if uvloop else ["uvloop"])}

    def decorate(test: Test) -> Callable[..., None]:
        @functools.wraps(test)
        def run(backend_name: str, **arguments: Any) -> None:
            async def main() -> None:
                async with contextlib.AsyncExitStack() as stack:
                    for name, value in arguments.items():
                        if isinstance(value, AsyncFixture):
                            arguments[name] = await stack.enter_async_context(value.open())
                    await test(**arguments)

            RUNNERS[backend_name](main)

        parameters = inspect.signature(test).parameters.values()
        backend_name = inspect.Parameter("backend_name", inspect.Parameter.POSITIONAL_OR_KEYWORD)
        run.__signature__ = inspect.Signature([backend_name, *parameters])  # type: ignore[attr-defined]
        names = [name for name in RUNNERS if name not in left_out]
        parametrized: Callable[..., None] = pytest.mark.parametrize("backend_name", names)(run)
        return parametrized

    return decorate


with_tasks = all_backends(without={"blocking": TASKS})
"""Run a test that needs concurrent tasks under trio and asyncio."""

in_each_loop = all_backends(without={"blocking": TASKS}, uvloop=True)
"""Like `with_tasks`, and also under uvloop."""


class TaskGroup(Protocol):
    """The common interface of trio's nursery and asyncio's task group."""

    def start(self, function: Callable[..., Awaitable[Any]], *args: Any) -> None:
        """Run a function in a separate task."""

    def cancel(self) -> None:
        """Cancel all tasks."""


class _Nursery:
    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery

    def start(self, function: Callable[..., Awaitable[Any]], *args: Any) -> None:
        self._nursery.start_soon(function, *args)

    def cancel(self) -> None:
        self._nursery.cancel_scope.cancel()


class _AsyncioGroup:
    def __init__(self, group: asyncio.TaskGroup) -> None:
        self._group = group
        self._tasks: list[asyncio.Task[Any]] = []

    def start(self, function: Callable[..., Awaitable[Any]], *args: Any) -> None:
        async def call() -> None:
            await function(*args)

        self._tasks.append(self._group.create_task(call()))

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()


@contextlib.asynccontextmanager
async def task_group() -> AsyncIterator[TaskGroup]:
    """Open a task group in the running loop. The block exits when all of its tasks have finished."""
    if backend.current().name == "trio":
        async with trio.open_nursery() as nursery:
            yield _Nursery(nursery)
    else:
        async with asyncio.TaskGroup() as group:
            yield _AsyncioGroup(group)


@contextlib.contextmanager
def fail_after(seconds: float) -> Iterator[None]:
    """Like `trio.fail_after`, but for any backend."""
    with backend.move_on_after(seconds) as scope:
        yield
    assert not scope.cancelled_caught, f"timed out after {seconds:g} s"


def expire(scope: Any) -> None:
    """Make the innermost `move_on_after` scope time out now, instead of waiting for the clock."""
    if backend.current().name == "blocking":
        scope.deadline = scope._own_deadline = -math.inf
    else:
        scope.cancel()


_QUIET_ITERATIONS = 5
"""Callbacks may pass a wakeup along for a few loop iterations before a task becomes runnable."""

_settling: set[asyncio.Task[Any] | None] = set()


async def settled() -> None:
    """Return when every other task is waiting for something outside this process."""
    if backend.current().name == "trio":
        await trio.testing.wait_all_tasks_blocked()
        return
    task = asyncio.current_task()
    _settling.add(task)
    try:
        quiet = 0
        while quiet < _QUIET_ITERATIONS:
            await asyncio.sleep(0)
            if all(_is_blocked(other) for other in asyncio.all_tasks() - _settling):
                quiet += 1
            else:
                quiet = 0
    finally:
        _settling.remove(task)


def _is_blocked(task: asyncio.Task[Any]) -> bool:
    # asyncio has no public way to tell whether a task is runnable.
    future = task._fut_waiter  # type: ignore[attr-defined]
    return future is not None and not future.done()


class BlockingClock:
    """Replaces the blocking backend's `time` module. It runs in real time, but a test can make it jump."""

    sleep = staticmethod(time.sleep)

    def __init__(self) -> None:
        self.offset = 0.0

    def monotonic(self) -> float:
        return time.monotonic() + self.offset

    def jump(self, seconds: float) -> None:
        self.offset += seconds
