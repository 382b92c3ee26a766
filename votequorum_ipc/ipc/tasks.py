"""Several tasks at once, under trio and asyncio.

Strategy: a function here returns when all of its tasks have ended. If one of them fails, or the caller is
cancelled, the others are cancelled. Without an event loop there are no tasks, so each raises `RuntimeError`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from typing import Any, TypeVar

from .._util.exception_groups import collapse_exception_group
from .backend import INFINITY, current

T = TypeVar("T")

Companion = Callable[[Callable[[], object]], Coroutine[Any, Any, None]]
"""Gets a function that cancels the work, and is cancelled itself when the work has ended."""


async def run_beside(work: Callable[[], Awaitable[T]], companion: Companion) -> T | None:
    """Run `work` to its end, with `companion` beside it. Returns the result; None if it was cancelled.

    Raises what either of them raises.
    """
    backend = current()
    result = None
    with collapse_exception_group():
        async with backend.tasks() as (start, cancel):
            scope: Any = backend.move_on_after(INFINITY)
            with scope:
                start(companion, scope.cancel)
                result = await work()
            cancel()
    return result


async def run_together(functions: Iterable[Callable[[], Coroutine[Any, Any, None]]]) -> None:
    """Run all functions at the same time, to their ends."""
    with collapse_exception_group():
        async with current().tasks() as (start, _):
            for function in functions:
                start(function)


async def first_with_news(connections: Sequence[Any]) -> None:
    """See `Backend.wait_for_any`."""

    async def wait(connection: Any) -> None:
        await connection.wait_for_news()
        cancel()

    with collapse_exception_group(alike=True):
        async with current().tasks() as (start, cancel):
            for connection in connections:
                start(wait, connection)
