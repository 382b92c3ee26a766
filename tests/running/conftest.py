"""Fixtures for the tests of `run` and the lock."""

import pytest
import trio.testing


@pytest.fixture
def virtual_time(
    autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> trio.testing.MockClock:
    """Run locks on trio's mock clock, which skips ahead whenever all tasks are waiting.

    The simulated cluster must run in the same event loop. A test must take this fixture as an argument,
    because that is where pytest-trio looks for a clock.
    """
    for module in ("group", "lock", "runner"):
        monkeypatch.setattr(f"votequorum_ipc.running.{module}.boottime", autojump_clock.current_time)
    return autojump_clock
