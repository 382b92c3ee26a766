"""Tests for unwrapping the exception groups of internal nurseries."""

from __future__ import annotations

import math

import pytest
import trio

from votequorum_ipc._util.exception_groups import collapse_exception_group, preserve_exception_group

INNER = KeyError("inner")
ONE = ExceptionGroup("one", [INNER])
TWO = ExceptionGroup("two", [INNER, ValueError()])


@pytest.mark.parametrize(
    ("levels", "raised", "seen"),
    [
        (1, INNER, INNER),
        (1, ONE, INNER),
        (1, ExceptionGroup("nested", [ONE]), ONE),
        (1, TWO, TWO),
        (2, ExceptionGroup("nested", [ONE]), INNER),
        (math.inf, ExceptionGroup("deep", [ExceptionGroup("nested", [ONE])]), INNER),
        (math.inf, ExceptionGroup("nested", [TWO]), TWO),
    ],
)
def test_single_exception_is_unwrapped(levels: float, raised: Exception, seen: Exception) -> None:
    """Nested groups are unwrapped only down to the given level."""
    with pytest.raises(type(seen)) as caught, collapse_exception_group(levels):
        raise raised
    assert caught.value is seen


def test_group_can_be_unwrapped_to_first_exception() -> None:
    with pytest.raises(KeyError) as caught, collapse_exception_group(alike=True):
        raise TWO
    assert caught.value is INNER


def test_cause_is_preserved() -> None:
    cause, error = OSError("cause"), KeyError("error")
    error.__cause__ = cause
    with pytest.raises(KeyError) as caught, collapse_exception_group():
        raise ExceptionGroup("of a nursery", [error])
    assert caught.value.__cause__ is cause
    assert caught.value.__suppress_context__


async def raise_in_nursery(group: BaseExceptionGroup, *tasks) -> None:
    with preserve_exception_group() as record_original, collapse_exception_group():
        async with trio.open_nursery() as nursery:
            for task in tasks:
                nursery.start_soon(task)
            with record_original():
                raise group


async def test_own_group_is_not_copied() -> None:
    group = ExceptionGroup("own", [KeyError()])
    with pytest.raises(ExceptionGroup) as caught:
        await raise_in_nursery(group)
    assert caught.value is group


async def test_own_group_hides_no_other_error() -> None:
    async def fail() -> None:
        raise ValueError

    with pytest.raises(ExceptionGroup) as caught:
        await raise_in_nursery(ExceptionGroup("own", [KeyError()]), fail)
    assert caught.group_contains(KeyError)
    assert caught.group_contains(ValueError)
