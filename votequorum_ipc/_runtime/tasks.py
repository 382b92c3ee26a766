"""Helpers that run several tasks concurrently under trio or asyncio.

Each function returns only after all of its tasks have finished. If a task fails or the caller is cancelled,
the remaining tasks are cancelled. Under the blocking backend, which has no tasks, these functions raise
`RuntimeError`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

from .._util.exception_groups import collapse_exception_group, preserve_exception_group
from .backend import current
from .backend_protocol import INFINITY

BackgroundTask = Callable[[Callable[[], object]], Coroutine[Any, Any, None]]
"""An async function that takes one argument: a callback that cancels the main task."""


async def run_with_background_task[T](
    work: Callable[[], Awaitable[T]], background: BackgroundTask
) -> T | None:
    """Run `work` while `background` runs in another task, then cancel that task.

    If either function raises an exception, it propagates to the caller. `work` may run the program's own
    code; see `Backend.isolated`.

    Returns:
        The result of `work`, or None if `background` cancelled `work`.
    """
    backend = current()
    result: T | None = None

    async def run_work() -> None:
        nonlocal result
        result = await work()

    with preserve_exception_group() as record_original, collapse_exception_group():
        async with backend.tasks() as (start, cancel):
            scope: Any = backend.move_on_after(INFINITY)
            with scope, record_original():
                start(background, scope.cancel)
                await backend.isolated(run_work)
            cancel()
    return result


async def run_concurrently(functions: Iterable[Callable[[], Coroutine[Any, Any, None]]]) -> None:
    """Run each function in its own task, and wait for all of them."""
    with collapse_exception_group():
        async with current().tasks() as (start, _):
            for function in functions:
                start(function)
