"""Decide what the result of a case means. Runs, reruns and replays all use this decision."""

from __future__ import annotations

import enum
from typing import Final
from unittest import SkipTest

import pytest
from hypothesis.errors import StopTest, UnsatisfiedAssumption

from votequorum_ipc._util.exception_groups import leaf_exceptions

from .clock import OutOfTime
from .target import Gone, NotCheckable

_REJECTIONS: Final = (UnsatisfiedAssumption, SkipTest, pytest.skip.Exception, pytest.xfail.Exception)
_ABORTS: Final = (OutOfTime, StopTest, NotCheckable)


class Outcome(enum.Enum):
    """How a case ended."""

    PASSED = enum.auto()
    FAILED = enum.auto()
    GONE = enum.auto()
    """The case failed, and the session can't run another one."""
    REJECTED = enum.auto()
    """The property doesn't apply to the case."""
    INTERRUPTED = enum.auto()
    """The user pressed Ctrl-C."""
    ABORTED = enum.auto()
    """hypothesis or the runner stopped the case, and must receive its own exception."""

    @property
    def is_failure(self) -> bool:
        return self in (Outcome.FAILED, Outcome.GONE)

    @property
    def is_verdict(self) -> bool:
        """Whether the property was checked."""
        return self is Outcome.PASSED or self.is_failure


def classify(error: BaseException | None) -> Outcome:
    """Return the outcome of a case that raised `error`, or nothing.

    Any unknown exception is a failure. `sys.exit` and `pytest.fail` don't raise an `Exception`.
    """
    if error is None:
        return Outcome.PASSED
    if _follows_interrupt(error):
        return Outcome.INTERRUPTED
    leaves = leaf_exceptions(error)
    if any(isinstance(leaf, _ABORTS) for leaf in leaves):
        return Outcome.ABORTED
    if all(isinstance(leaf, _REJECTIONS) for leaf in leaves):
        return Outcome.REJECTED
    if any(isinstance(leaf, Gone) for leaf in leaves):
        return Outcome.GONE
    return Outcome.FAILED


def _follows_interrupt(error: BaseException) -> bool:
    """Return whether Ctrl-C caused the error. A cleanup may fail after it, and raise another exception."""
    related = [error]
    for current in related:
        causes = [current.__context__, *leaf_exceptions(current)]
        # A group can be the context of its own member.
        related += [cause for cause in causes if cause is not None and cause not in related]
    return any(isinstance(each, KeyboardInterrupt) for each in related)
