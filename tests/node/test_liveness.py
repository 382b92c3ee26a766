"""Tests the state machine that holds a watcher's deadlines."""

import math

import pytest

from votequorum_ipc.node._config.failover_times import FailoverTimes
from votequorum_ipc.node._watching.liveness import GRACE_PERIOD, Liveness
from votequorum_ipc.node._watching.timeouts import Timeouts


@pytest.fixture
def liveness():
    """The default timeouts, after a response at time 0. The token timeout is 3 s."""
    liveness = Liveness(Timeouts(response=1.5, decision=1.0), suspended=0)
    liveness.timeouts.failover = FailoverTimes.of({})
    liveness.on_query(0)
    liveness.absence.on_response(0, suspended=0)
    liveness.on_result(0, confirmed_at=0)
    return liveness


def test_watcher_polls_again_after_its_interval(liveness):
    assert (liveness.next_query, liveness.is_querying) == (1, False)


def test_cancelling_a_query_does_not_restart_its_timeout(liveness):
    assert liveness.on_query(1) == 2.5
    liveness.on_cancel(1.2, is_silent=True)
    assert liveness.next_query == -math.inf
    assert liveness.on_query(2) == 2.5


def test_watcher_gives_hung_daemon_only_one_grace_period(liveness):
    """A hung daemon delays only the first of several cancellations."""
    delays = [liveness.on_cancel(now, is_silent=now > 1) for now in (1, 1.1, 2.4)]
    assert delays == pytest.approx([GRACE_PERIOD, 0, 0])


def test_query_timeout_is_noticed_even_if_caller_cancels(liveness):
    """Otherwise, a caller with a timeout of 0 would never get the UNKNOWN view."""
    liveness.on_query(1)
    assert liveness.on_cancel(2.5, is_silent=True) > 0


def test_cancelling_does_not_wait_for_a_daemon_known_to_hang(liveness):
    """There is no grace period once a query has timed out."""
    liveness.on_query(1)
    liveness.on_timeout(2.5)
    assert liveness.on_cancel(2.6, is_silent=True) == 0


def test_idle_time_does_not_count_as_hang(liveness):
    liveness.on_query(1)
    liveness.on_progress(100)
    assert liveness.on_query(100) == 101.5


def test_slow_query_is_cut_off_only_once(liveness):
    delays = [liveness.on_cancel(now, is_silent=False) for now in (10, 20, 30)]
    assert delays == pytest.approx([0.05, 1.7, 1.7])
    liveness.on_result(80, confirmed_at=80)
    assert liveness.on_cancel(81, is_silent=False) == pytest.approx(GRACE_PERIOD)


def test_grace_period_stays_finite():
    liveness = Liveness(Timeouts(response=math.inf, decision=math.inf), suspended=0)
    delays = [liveness.on_cancel(now, is_silent=False) for now in (10, 20, 30, 40)]
    assert delays == pytest.approx([0.05, 1.5, 3, 6])


def test_long_grace_period_does_not_use_up_timeout(liveness):
    """Cancelled `current()` calls lengthen the grace period, but don't run a query during it."""
    for now in range(10, 80, 10):
        liveness.on_progress(now)
        liveness.on_query(now)
    liveness.on_progress(71.49)
    assert liveness.on_query(71.49) == pytest.approx(71.49 + 1.5)


def test_watcher_retries_hung_handshake():
    """Without a timeout, nothing else would notice that a hung daemon has resumed."""
    liveness = Liveness(Timeouts(response=math.inf, decision=math.inf), suspended=0)
    delays = [liveness.on_cancel(now, is_silent=True) for now in (0, 0.5, 1.1)]
    assert delays == pytest.approx([GRACE_PERIOD, 0, 0.2])


def test_state_becomes_unknown_if_sync_takes_too_long(liveness):
    reported = []
    for now in (1, 1.9, 2, 3):
        liveness.on_query(now)
        reported.append(liveness.on_pending(now))
    assert reported == [False, False, True, True]


def test_retrying_a_query_does_not_extend_its_timeout(liveness):
    liveness.on_query(1)
    liveness.on_pending(1)
    assert liveness.on_query(1.5) == 2.5


def test_busy_daemon_times_out(liveness):
    assert [liveness.on_busy(now, 0.1) for now in (1, 2.4, 2.5)] == [False, False, True]


def test_busy_daemon_gets_a_full_timeout_to_recover(liveness):
    """The time spent waiting for a decision doesn't count against the first inconsistent response."""
    liveness.on_pending(1)
    assert not liveness.on_busy(30, 0.1)


@pytest.mark.parametrize(
    ("timed_out", "now", "suspended", "absent"),
    [(True, 2.9, 0, False), (True, 3.1, 0, True), (False, 100, 0, False), (False, 1, 3.1, True)],
)
def test_long_hang_or_system_suspend_is_detected(liveness, timed_out, now, suspended, absent):
    """The node counts as absent if the gap is longer than the token timeout."""
    if timed_out:
        liveness.on_timeout(2.5)
    assert (liveness.absence.on_response(now, suspended) is not None) == absent


@pytest.mark.parametrize(("timeouts", "resumed_at"), [(1, None), (2, None), (3, 8)])
def test_idle_time_is_not_part_of_a_hang(liveness, timeouts, resumed_at):
    """corosync records its pauses, so only the silence that the watcher has observed counts."""
    for number in range(timeouts):
        liveness.on_timeout(liveness.on_query(1 + 1.5 * number))
    assert liveness.absence.on_response(100, suspended=0, knows_pauses=True) == resumed_at


def test_separate_hangs_do_not_add_up(liveness):
    for now in (1, 50):
        liveness.on_progress(now)
        liveness.on_timeout(liveness.on_query(now))
    assert liveness.absence.on_response(52, suspended=0, knows_pauses=True) is None


def test_cached_status_expires_during_system_suspend(liveness):
    assert liveness.is_recent(2, suspended=0)
    assert not liveness.is_recent(3, suspended=0)
    assert not liveness.is_recent(0, suspended=3)


def test_timeouts_scale_down_with_totem_timeouts():
    timeouts = Timeouts(response=1.5, decision=1.0)
    timeouts.failover = FailoverTimes(token=0.5, consensus=0.7, device=0, decision=0)
    assert (timeouts.response, timeouts.decision, timeouts.poll_interval) == pytest.approx((0.6, 0.4, 0.3))


def test_progress_restarts_the_timeout():
    """A task cancels every query, so the grace period grows. A hang must still get the whole timeout."""
    liveness = Liveness(Timeouts(response=1.5, decision=1.0), suspended=0)
    for call in range(30):
        now = call * 0.25
        liveness.on_progress(now)
        assert liveness.on_query(now) == now + 1.5


def test_own_timeout_is_never_reduced():
    timeouts = Timeouts(response=6, decision=2)
    timeouts.failover = FailoverTimes(token=0.5, consensus=0.7, device=0, decision=0)
    assert (timeouts.response, timeouts.decision, timeouts.max_age) == (6, 2, 6)


def test_result_ages_from_its_confirmation(liveness):
    liveness.on_result(12, confirmed_at=10)
    assert liveness.is_recent(12.5, suspended=0)
    assert not liveness.is_recent(12.6, suspended=0)


def test_absence_is_reported_once(liveness):
    liveness.on_timeout(2.5)
    assert liveness.absence.on_response(10, suspended=60) == 10
    assert liveness.absence.on_response(20, suspended=60) is None


@pytest.mark.parametrize("knows_pauses", [False, True])
def test_hang_and_suspend_add_up(liveness, knows_pauses):
    """Neither exceeds the token timeout alone."""
    liveness.on_timeout(liveness.on_query(0))
    assert liveness.absence.on_response(2, suspended=2, knows_pauses=knows_pauses) == 2


def test_suspend_after_hang_may_be_recent(liveness):
    liveness.on_timeout(liveness.on_query(0))
    assert liveness.absence.on_response(100, suspended=60, knows_pauses=True) == 100


def test_disconnect_forgets_hang(liveness):
    liveness.on_timeout(2.5)
    liveness.on_disconnect(retry_at=4)
    assert not liveness.absence.has_timed_out
    assert (liveness.timeouts.failover, liveness.next_query) == (None, 4)


def test_next_decision_gets_full_timeout(liveness):
    liveness.on_pending(1)
    liveness.on_result(1.5, confirmed_at=1.5)
    assert not liveness.on_pending(60)


def test_response_ends_busy_period(liveness):
    liveness.on_busy(1, delay=0.1)
    liveness.on_result(2, confirmed_at=2)
    assert not liveness.on_busy(30, delay=0.1)
    liveness.on_pending(31)
    assert not liveness.on_busy(60, delay=0.1)


@pytest.mark.parametrize(("is_rejected", "retries"), [(True, 1), (False, 2)])
def test_unusable_responses_get_extra_retry(liveness, is_rejected, retries):
    timed_out = [liveness.on_busy(now, delay=0.1, is_rejected=is_rejected) for now in (10, 20, 30)]
    assert timed_out.index(True) == retries


def test_retry_after_rejection_shares_timeout(liveness):
    deadline = liveness.on_query(1)
    liveness.on_busy(1.2, delay=0.1)
    assert liveness.on_query(1.3) == deadline


def test_excused_time_extends_timeout(liveness):
    deadline = liveness.on_query(1)
    liveness.excuse(4)
    assert liveness.on_query(5) == deadline + 4


def test_handshake_forgives_earlier_silence(liveness):
    liveness.on_query(1)
    liveness.on_handshake(began_at=2)
    assert liveness.on_query(2.2) == 2 + liveness.timeouts.response


def test_reconnecting_keeps_deadline(liveness):
    deadline = liveness.on_query(1)
    liveness.on_loss()
    assert liveness.on_query(2) == deadline


def test_earlier_suspend_does_not_age_result(liveness):
    liveness.absence.on_response(1, suspended=60)
    liveness.on_result(1, confirmed_at=1)
    assert liveness.is_recent(2, suspended=60)


def test_absence_counts_from_last_response(liveness):
    liveness.absence.on_response(100, suspended=0)
    liveness.on_timeout(102)
    assert liveness.absence.on_response(102.5, suspended=0) is None


def test_late_response_ends_hang(liveness):
    liveness.on_timeout(2.5)
    assert liveness.absence.is_hung
    liveness.on_progress(3)
    assert not liveness.absence.is_hung
    assert liveness.on_cancel(3, is_silent=False) > 0


def test_much_later_retry_gets_own_timeout(liveness):
    liveness.on_pending(1)
    assert liveness.on_query(60) == 60 + liveness.timeouts.response


def test_handshake_silence_ends_at_cancellation(liveness):
    liveness.on_loss()
    assert liveness.on_connect(10) == 0
    liveness.on_cancel(10.5, is_silent=True)
    assert liveness.on_connect(11) == 0.5


def test_overdue_handshake_outlasts_cancellation(liveness):
    """Otherwise, a caller with a short timeout would never learn that corosync hangs."""
    liveness.on_loss()
    liveness.on_connect(10)
    assert liveness.on_cancel(12, is_silent=True) > liveness.timeouts.response


def test_pending_decision_is_polled_quickly_at_first(liveness):
    for now, next_query in [(1, 1.1), (1.95, 2), (2, 2.5)]:
        liveness.on_pending(now)
        assert liveness.next_query == next_query


def test_timeout_ends_retries(liveness):
    liveness.on_busy(1, delay=0.1)
    liveness.on_timeout(2.5)
    assert (liveness.is_retrying, liveness.next_query) == (False, 2.5)


def test_lost_connection_extends_grace_period(liveness):
    """Only a handshake can tell a crash from a hang."""
    liveness.on_query(1)
    liveness.on_loss()
    assert liveness.on_cancel(1.1, is_silent=True) == pytest.approx(0.2)
