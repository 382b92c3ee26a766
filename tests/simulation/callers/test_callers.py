"""Runs the callers that once got stale quorum, and a few drawn ones. `make soak` runs many more."""

from __future__ import annotations

import math

import pytest

from ..__main__ import CALLERS, summary
from ..schedule import CAN_SEED_SCHEDULER
from .history import run, run_plan
from .plan import CallPattern, Episode, Fault, Overload, Period, Plan

pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(not CAN_SEED_SCHEDULER, reason="this trio has no hooks to seed its scheduler"),
]

HANG = (Episode(Fault.HANG, start=2, resume=2, end=12),)
PEERS_LEAVE = (Episode(Fault.PEERS_LEAVE, start=2, resume=2, end=12),)
PAUSE = (Episode(Fault.PAUSE, start=2, resume=14, end=20),)
FREEZE = (Episode(Fault.FREEZE, start=2, resume=14, end=20),)

POLLING = CallPattern(timeout=0, interval=0.1, waits_for_first_view=True)
CALLS_CURRENT = CallPattern(interval=1, iterates=False)

PARTITION_AND_CRASH = (
    Episode(Fault.PARTITION, start=5.363, resume=5.363, end=18.404),
    Episode(Fault.CRASH, start=19.721, resume=19.721, end=25.125),
)
SHORT_TIMEOUTS = (
    CallPattern(timeout=0, interval=0.3, idle=(Period(4.335, 5.627),)),
    CallPattern(
        timeout=0.01,
        interval=1,
        iterates=False,
        cancel_rate=0.3,
        idle=(Period(17.813, 19.988),),
        waits_for_first_view=True,
    ),
)
RESTART = Episode(Fault.CRASH, start=10, resume=10, end=10.3)
RESTART_AND_HANG = (RESTART, Episode(Fault.HANG, start=10.6, resume=10.6, end=70))
RESTART_AND_PEERS_LEAVE = (RESTART, Episode(Fault.PEERS_LEAVE, start=10.6, resume=10.6, end=70))
RARE_CALLS = CallPattern(timeout=0, interval=9, waits_for_first_view=True)

KNOWN_CALLERS = {
    "rare-calls": Plan(0, "asyncio", RESTART_AND_HANG, end=75, tasks=(RARE_CALLS,)),
    "slow-reconnect": Plan(
        2, "blocking", RESTART_AND_PEERS_LEAVE, end=75, tasks=(RARE_CALLS,), request_delay=0.004
    ),
    "next_view-1s": Plan(0, "blocking", HANG, end=24, tasks=(CallPattern(timeout=1),)),
    "wait_for-1s": Plan(0, "wait_for", HANG, end=24, tasks=(CallPattern(timeout=1),)),
    "next_view-0s": Plan(0, "blocking", PEERS_LEAVE, end=16, tasks=(POLLING,)),
    "idle": Plan(
        0, "trio", PAUSE, end=26, tasks=(CallPattern(interval=1, iterates=False, idle=(Period(1.5, 14.5),)),)
    ),
    "new": Plan(0, "asyncio", PAUSE, end=26, tasks=(CallPattern(),), start=14.5),
    "frozen": Plan(0, "blocking", FREEZE, end=26, tasks=(CALLS_CURRENT,)),
    "patient": Plan(0, "trio", PAUSE, end=26, tasks=(CALLS_CURRENT,), patience=math.inf),
    "patient-loop": Plan(0, "trio", PAUSE, end=26, tasks=(CallPattern(),), patience=30),
    "beside-current": Plan(0, "blocking", HANG, end=24, tasks=(CallPattern(timeout=0.2), CALLS_CURRENT)),
    "cancelled-while-closing": Plan(
        4001425,
        "asyncio",
        PARTITION_AND_CRASH,
        end=32,
        tasks=SHORT_TIMEOUTS,
        start=3.708,
        patience=0.5,
        turn=0.018,
    ),
    "run": Plan(0, "trio", PAUSE, end=26, start=13),
}


@pytest.mark.parametrize("name", KNOWN_CALLERS)
def test_watcher_does_not_report_stale_quorum(name):
    """Each of these callers has reported quorum long after its node had lost it."""
    outcome = run_plan(KNOWN_CALLERS[name])
    assert outcome.violation is None, "\n".join([outcome.violation, *outcome.trace])


@pytest.mark.parametrize("timeout", [0, 0.1])
@pytest.mark.parametrize("episodes", [PEERS_LEAVE, HANG], ids=["peers-leave", "hang"])
@pytest.mark.parametrize("backend", ["trio", "asyncio", "blocking"])
def test_loop_learns_state_despite_current(backend, episodes, timeout):
    pattern = CallPattern(timeout=timeout, interval=0.7, current_rate=1, waits_for_first_view=True)
    outcome = run_plan(Plan(0, backend, episodes, end=32, tasks=(pattern,)))
    assert outcome.violation is None, "\n".join([outcome.violation, *outcome.trace])


@pytest.mark.parametrize(("min_delay", "max_delay"), [(0.4, 0.4), (0.7, 0.7), (0.1, 1)])
@pytest.mark.parametrize("backend", ["trio", "asyncio", "blocking"])
def test_overload_does_not_prolong_quorum(backend, min_delay, max_delay):
    pattern = CallPattern(timeout=0.1, interval=0.2, waits_for_first_view=True)
    overload = Overload(1.9, 12, min_delay, max_delay)
    plan = Plan(0, backend, PEERS_LEAVE, end=12, tasks=(pattern,), request_delay=0.001, overload=overload)
    outcome = run_plan(plan)
    assert outcome.violation is None, "\n".join([outcome.violation, *outcome.trace])


@pytest.mark.parametrize("timeout", [0.1, 0.5, math.inf])
def test_cut_off_attempt_raises_no_alarm(timeout):
    """A query just fits into its timeout, so the attempt before it must not use up any of that time."""
    pattern = CallPattern(timeout=timeout, interval=0.2, waits_for_first_view=True)
    overload = Overload(1, 11, min_delay=0.3, max_delay=0.3)
    outcome = run_plan(Plan(0, "asyncio", (), 11, (pattern,), request_delay=0.001, overload=overload))
    assert outcome.results == 1, "\n".join(outcome.trace)


BRIEF_STALL = (Episode(Fault.BRIEF_STALL, start=1, resume=1, end=1.01),)
SHORT_HANG = (Episode(Fault.HANG, start=9.9, resume=9.9, end=11.9),)

CRASH = (Episode(Fault.CRASH, start=2.5, resume=2.5, end=6),)
IDLE_POLLING = CallPattern(timeout=0, interval=1, idle=(Period(3.5, 30),), waits_for_first_view=True)
HANG_AND_CRASH = (
    Episode(Fault.HANG, start=2.5, resume=2.5, end=6),
    Episode(Fault.CRASH, start=32.5, resume=32.5, end=36),
)
TWICE_IDLE = CallPattern(
    timeout=0, interval=1, idle=(Period(5.5, 20), Period(33.5, 60)), waits_for_first_view=True
)
LONG_PAUSE = (Episode(Fault.PAUSE, start=2.5, resume=15, end=25),)
IDLE_AFTER_LONG_QUERY = (
    CallPattern(timeout=0, interval=1, idle=(Period(15.5, 50),), waits_for_first_view=True),
    CallPattern(interval=0.3, iterates=False, idle=(Period(15, 55),)),
)

FALSE_ALARMS = {
    "idle-after-long-query": Plan(
        0, "trio", LONG_PAUSE, end=56, tasks=IDLE_AFTER_LONG_QUERY, patience=math.inf
    ),
    "saved-view-after-second-idle": Plan(0, "asyncio", HANG_AND_CRASH, end=66, tasks=(TWICE_IDLE,)),
    "saved-view-after-idle": Plan(0, "asyncio", CRASH, end=36, tasks=(IDLE_POLLING,)),
    "run-in-slow-loop": Plan(0, "asyncio", BRIEF_STALL, end=120, turn=0.7),
    "connect-in-slow-loop": Plan(0, "asyncio", BRIEF_STALL, end=12, tasks=(CALLS_CURRENT,), turn=0.1),
    "loop-in-slow-loop": Plan(0, "trio", BRIEF_STALL, end=120, tasks=(CallPattern(),), turn=0.7),
    "polling-in-slow-loop": Plan(
        1, "asyncio", (), end=90, tasks=(CallPattern(0.1, 0.2, waits_for_first_view=True),), turn=0.745
    ),
    "current-after-short-hang": Plan(
        0,
        "blocking",
        SHORT_HANG,
        end=45,
        tasks=(CallPattern(interval=10, iterates=False),),
        token=10,
        token_hold=1.9,
    ),
}


@pytest.mark.parametrize("name", FALSE_ALARMS)
def test_watcher_raises_no_false_alarm(name):
    """Each of these callers once received UNKNOWN from a healthy cluster."""
    outcome = run_plan(FALSE_ALARMS[name])
    assert outcome.violation is None, "\n".join([outcome.violation, *outcome.trace])
    assert outcome.results


@pytest.mark.parametrize("seed", range(6))
def test_isolated_node_does_not_report_stale_quorum(seed):
    """The status of the old ring must not be combined with the healthy statistics of the new one."""
    partition = Episode(Fault.PARTITION, start=0.1, resume=0.1, end=8.4)
    tasks = (CallPattern(iterates=False),)
    outcome = run_plan(Plan(seed, "trio", (partition,), end=8.5, tasks=tasks, start=8, request_delay=0.004))
    assert outcome.violation is None


@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.thorough) for seed in range(4, 100))]
)
def test_invariants_hold_for_random_api_calls(seed):
    outcome = run(seed)
    assert outcome.violation is None, summary(outcome, CALLERS)


REGRESSION_SEEDS = {
    75_226_145: "after an idle minute, another thread's query made an old timeout look like a hang",
    75_226_452: "the checks missed that the iterating task was waiting in current()",
    75_227_717: "the virtual clock never reached a deadline that was a rounding error away",
    838_574_532: "the checks missed that two long idle periods in a row permit an old alarm",
}
"""Seeds that have found a bug in the past."""


@pytest.mark.parametrize("seed", REGRESSION_SEEDS)
def test_regression_seed(seed):
    assert run(seed).violation is None, REGRESSION_SEEDS[seed]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(20))
def test_same_seed_gives_same_trace(seed):
    """Threads and asyncio must not make a history depend on the operating system's scheduler."""
    assert run(seed).trace == run(seed).trace
