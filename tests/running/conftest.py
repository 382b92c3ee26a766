"""Clocks for the tests of the lock, which measures time with `boottime`."""

import pytest
import trio.testing

from votequorum_ipc._util.kernel import boottime


class JumpingClock:
    """Follows `boottime`, but can skip ahead."""

    def __init__(self):
        self._offset = 0.0

    def current_time(self):
        return boottime() + self._offset

    def jump(self, seconds):
        self._offset += seconds


def install(clock, monkeypatch):
    for module in ("group", "lock", "runner"):
        monkeypatch.setattr(f"votequorum_ipc._running.{module}.boottime", clock.current_time)
    return clock


@pytest.fixture
def virtual_time(autojump_clock: trio.testing.MockClock, monkeypatch):
    """Run locks on trio's mock clock, which skips ahead whenever all tasks are waiting.

    The simulated cluster must run in the same event loop. A test must take this fixture as an argument,
    because that is where pytest-trio looks for a clock.
    """
    return install(autojump_clock, monkeypatch)


@pytest.fixture
def lock_clock(monkeypatch):
    """A clock for locks that works on every backend, and with a daemon outside the event loop."""
    return install(JumpingClock(), monkeypatch)
