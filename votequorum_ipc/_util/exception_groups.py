"""Unwraps the exception groups that the library's internal nurseries create, so callers don't see them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator


@contextlib.contextmanager
def collapse_exception_group(levels: float = 1, *, alike: bool = False) -> Iterator[None]:
    """Unwrap an exception group that contains a single exception. The exception keeps its cause.

    Args:
        levels: The number of nested groups to unwrap, one for each internal nursery. A group that was raised
            inside the innermost nursery stays a group.
        alike: If true, also unwrap a group of several exceptions, and raise the first. Use this if all tasks
            in the nursery do the same thing.
    """
    try:
        yield
    except BaseExceptionGroup as group:
        error: BaseException = group
        while levels and isinstance(error, BaseExceptionGroup) and (alike or len(error.exceptions) == 1):
            error = error.exceptions[0]
            levels -= 1
        if error is group:
            raise
        raise error from error.__cause__
