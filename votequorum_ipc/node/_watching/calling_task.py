"""Identifies the task that called an async method, even if another task runs the coroutine.

`asyncio.gather(method())` and `asyncio.shield(method())` run the coroutine in a temporary task. The body of
an async function only starts in that task, so the caller has to be recorded by a regular function.
"""

from __future__ import annotations

import contextvars
import functools
import inspect
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final, cast

from ..._runtime.backend import current, running_loops

_caller: Final = contextvars.ContextVar[Hashable]("caller", default=None)


def calling_task() -> Hashable:
    """Return the task that called the running `records_caller` method. Call this before the first `await`."""
    task = _caller.get()
    if task is None:
        return current().current_task()
    _caller.set(None)
    return task


def cancellation_check() -> Callable[[], bool]:
    """Return a function that reports whether asyncio has been asked to cancel the current task since now."""
    backend = current()
    if backend.name != "asyncio":
        return lambda: False
    task: Any = backend.current_task()
    requests_before = task.cancelling()
    return lambda: bool(task.cancelling() > requests_before)


def records_caller[MethodT: Callable[[Any], Coroutine[Any, Any, Any]]](method: MethodT) -> MethodT:
    """Decorate an async method that uses `calling_task`. It still counts as async, so mocks are awaitable."""

    @functools.wraps(method)
    async def run(self: Any, task: Hashable) -> Any:
        _caller.set(task)
        return await method(self)

    def call(self: Any) -> Coroutine[Any, Any, Any]:
        # trio has no temporary tasks, and `start_soon(method)` makes this call on behalf of the new task.
        if running_loops() != ("asyncio",):
            return method(self)
        return run(self, current().current_task())

    functools.update_wrapper(call, method)
    inspect.markcoroutinefunction(call)
    return cast("MethodT", call)
