"""Unwraps the exception groups that the library's internal nurseries create, so callers don't see them."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from typing import NoReturn


def reraise(error: BaseException) -> NoReturn:
    """Raise an exception again. `raise error` would replace its `__context__` if another is being handled."""
    context = error.__context__
    try:
        raise error
    finally:
        error.__context__ = context


@contextlib.contextmanager
def collapse_exception_group(levels: float = 1, *, alike: bool = False) -> Iterator[None]:
    """If the block raises a group with a single exception in it, raise that exception instead.

    The exception keeps its cause and its context. A `trio.Cancelled` next to an error doesn't count, and is
    dropped: trio raises it again at the next checkpoint.

    Args:
        levels: The number of nested groups to unwrap, one for each internal nursery. We stop there, so that
            if the caller's own code raises an exception group, the caller still sees a group.
        alike: If true, a group with several exceptions is also unwrapped, and only its first exception is
            raised. Use this if all tasks in the nursery do the same thing, and therefore fail in the same
            way.
    """
    try:
        yield
    except BaseExceptionGroup as group:
        error: BaseException = group
        while levels and isinstance(error, BaseExceptionGroup):
            errors = [member for member in error.exceptions if not _is_cancellation(member)]
            members = errors or error.exceptions
            if len(members) > 1 and not alike:
                break
            error = members[0]
            levels -= 1
        if error is group:
            raise
        reraise(error)


@contextlib.contextmanager
def preserve_exception_group() -> Iterator[Callable[[], contextlib.AbstractContextManager[None]]]:
    """Let the program's own exception group pass through an internal nursery unchanged.

    trio replaces the group with a copy, whose traceback omits the `__context__`. Use this outside of
    `collapse_exception_group`, and run the program's code in a `with` block of the function that it yields.
    """
    original: BaseException | None = None

    @contextlib.contextmanager
    def record_original() -> Iterator[None]:
        nonlocal original
        try:
            yield
        except BaseExceptionGroup as group:
            original = group
            raise

    try:
        yield record_original
    except BaseExceptionGroup as group:
        if original is not None and leaf_exceptions(original) == leaf_exceptions(group):
            reraise(original)
        raise


def leaf_exceptions(error: BaseException) -> list[BaseException]:
    """Unwrap exception groups. A trio nursery puts even a single exception in one."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for member in error.exceptions for leaf in leaf_exceptions(member)]
    return [error]


def _is_cancellation(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(_is_cancellation(member) for member in error.exceptions)
    # asyncio never puts a cancellation into a group, and its programs may not have imported trio.
    return isinstance(error, getattr(sys.modules.get("trio"), "Cancelled", ()))
