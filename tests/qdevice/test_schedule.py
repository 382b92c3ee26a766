"""Checks `Schedule` against a model of corosync's timers."""

from __future__ import annotations

import inspect
import re
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from harness.skipping import skip_unavailable
from votequorum_ipc import RingId
from votequorum_ipc.qdevice import QuorumDevice, run_qdevice
from votequorum_ipc.qdevice.schedule import MAX_VOTE_AGE, Schedule, Timeouts

FIRST, SECOND = RingId(1, 4), RingId(1, 8)


def schedule(timeout: float = 10.0, sync_timeout: float = 30.0) -> Schedule:
    made = Schedule(Timeouts(timeout, sync_timeout))
    made.on_ring(FIRST, (1, 2), now=100.0)
    return made


def test_first_vote_is_due_immediately() -> None:
    made = schedule()
    assert made.due(2.0) < 100.0
    voting_round = made.start_round(100.0)
    assert voting_round.ring_id == FIRST
    assert voting_round.deadline == pytest.approx(109.0)


def test_device_is_dead_after_timeout() -> None:
    made = schedule(timeout=10.0)
    made.on_poll(101.0)
    assert made.is_alive(110.99)
    assert not made.is_alive(111.0)


def test_interval_includes_time_spent_voting() -> None:
    made = schedule()
    made.start_round(100.0)
    made.on_poll(101.0)
    assert made.due(2.0) == pytest.approx(102.0)


def test_interval_is_at_most_a_third_of_timeout() -> None:
    made = schedule(timeout=3.0)
    made.start_round(100.0)
    assert made.due(60.0) == pytest.approx(101.0)


def test_poll_deadline_is_before_vote_expires() -> None:
    made = schedule()
    made.start_round(100.0)
    made.on_poll(101.0)
    assert made.start_round(103.0).deadline == pytest.approx(110.0)


def test_sync_timeout_applies_after_ring_change() -> None:
    """The next round is also due immediately."""
    made = schedule()
    made.start_round(100.0)
    made.on_poll(100.5)
    made.on_ring(SECOND, (1,), now=101.0)
    assert made.due(2.0) < 101.0
    assert made.start_round(101.0).deadline == pytest.approx(130.0)
    assert made.members == (1,)


def test_dead_device_gets_no_extra_time_during_sync() -> None:
    """corosync does not wait for a dead device during synchronization."""
    made = schedule()
    made.start_round(100.0)
    made.on_poll(100.5)
    made.on_ring(SECOND, (1,), now=110.6)
    assert made.start_round(110.6).deadline == pytest.approx(119.6)


def test_vote_expires_at_its_maximum_lifetime() -> None:
    made = schedule(timeout=10.0, sync_timeout=30.0)
    # The worst case for a condition that was last true at t=100: the device polls as late as it can, and the
    # membership changes just before the vote would have expired.
    made.on_poll(100.0 + 2 * MAX_VOTE_AGE)
    made.on_ring(SECOND, (1,), now=111.99)
    life = made.timeouts.vote_life
    assert made.is_alive(100.0 + life - 0.1)
    assert not made.is_alive(100.0 + life)


def test_repeated_ring_id_does_not_reschedule_poll() -> None:
    made = schedule()
    made.start_round(100.0)
    made.on_poll(100.5)
    made.on_ring(FIRST, (1, 2), now=101.0)
    assert made.due(2.0) == pytest.approx(102.0)
    assert made.start_round(102.0).deadline == pytest.approx(109.5)


def test_new_membership_invalidates_pending_vote() -> None:
    made = schedule()
    voting_round = made.start_round(100.0)
    assert made.is_current(voting_round)
    made.on_ring(SECOND, (1,), now=101.0)
    assert not made.is_current(voting_round)


durations = st.floats(0.01, 20.0)


@given(
    timeouts=st.builds(Timeouts, st.floats(0.1, 60.0), st.floats(0.1, 60.0)),
    interval=durations,
    steps=st.lists(st.tuples(st.sampled_from(["poll", "late", "ring"]), durations), max_size=30),
)
def test_poll_deadline_follows_corosync_timer(
    timeouts: Timeouts, interval: float, steps: list[tuple[str, float]]
) -> None:
    """votequorum restarts its timer on each poll, and on a membership change unless it has expired."""
    made = Schedule(timeouts)
    now, seq, expires = 100.0, 4, float("-inf")
    made.on_ring(RingId(1, seq), (1,), now)
    for step, duration in steps:
        now = max(now, made.due(interval))
        alive = now < expires
        voting_round = made.start_round(now)
        assert voting_round.deadline > now
        if alive and voting_round.deadline > expires:
            # The deadline may only be later than corosync's timer if that timer is about to expire anyway.
            assert expires - now <= 0.1 * min(timeouts.timeout, timeouts.sync_timeout) + 1e-6
        match step:
            case "poll":
                now = min(now + duration, voting_round.deadline)
                made.on_poll(now)
                expires = now + timeouts.timeout
            case "late":
                now = voting_round.deadline
            case "ring":
                seq += 4
                now += min(duration, voting_round.deadline - now)
                made.on_ring(RingId(1, seq), (1,), now)
                if now < expires:
                    expires = now + timeouts.sync_timeout
                assert made.due(interval) <= now


# --- the defaults ---

HEADER = Path("/usr/include/corosync/votequorum.h")


@pytest.mark.parametrize(
    ("constant", "seconds"),
    [
        ("VOTEQUORUM_QDEVICE_DEFAULT_TIMEOUT", Timeouts().timeout),
        ("VOTEQUORUM_QDEVICE_DEFAULT_SYNC_TIMEOUT", Timeouts().sync_timeout),
    ],
)
def test_default_timeouts_match_c_header(constant: str, seconds: float) -> None:
    if not HEADER.exists():
        skip_unavailable(f"{HEADER} is not installed (Debian's package libvotequorum-dev)")
    found = re.search(rf"#define\s+{constant}\s+(\d+)", HEADER.read_text())
    assert found
    assert int(found[1]) == seconds * 1000


@pytest.mark.parametrize("function", [run_qdevice, QuorumDevice.next_view])
def test_default_interval_allows_one_missed_poll(
    function: Any,
) -> None:
    """The device must keep its vote even if a membership change makes it miss one poll."""
    interval = inspect.signature(function).parameters["interval"].default
    assert 0 < 2 * interval < Timeouts().timeout / 2
