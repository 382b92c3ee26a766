"""Tests for the measurement of how soon clients notice a crash."""

import trio

from . import reliability


def test_failure_times_are_positive(real_corosync, monkeypatch):
    durations = []
    monkeypatch.setattr(reliability, "summarize", durations.extend)
    trio.run(reliability.until_library, 1)
    assert min(durations) > 0


async def test_successful_call_is_not_measured():
    times = []
    await reliability._record_failure_time(trio.lowlevel.checkpoint, times)
    assert times == []
