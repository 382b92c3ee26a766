"""Tests for unwrapping the exception groups of internal nurseries."""

from __future__ import annotations

import math

import pytest

from votequorum_ipc._util.exception_groups import collapse_exception_group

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
