"""Which steps are removed from an attack. Letters stand in for steps, and "x" makes the server fail."""

from types import SimpleNamespace
from unittest import mock

import pytest

from votequorum_ipc.fuzzing._check_server import reduction
from votequorum_ipc.fuzzing._check_server.reduction import reduce_attack, remove_steps
from votequorum_ipc.fuzzing._shrinking.time_limits import Run
from votequorum_ipc.strategies.steps import Connect

CRASH = SimpleNamespace(kind="crash")
HANG = SimpleNamespace(kind="hang")


def reduced(steps, run_server, failure):
    """Reduce an attack that has failed with a timeout of 10 s."""
    run = Run(timeout=10, is_reported=True, timed_out=failure is HANG)
    return "".join(reduce_attack(SimpleNamespace(run=run_server), steps, failure, run))


def test_first_and_needed_steps_stay():
    assert remove_steps("abcxdefxgh", lambda steps: steps.count("x") == 2) == tuple("axx")


def test_long_attack_needs_few_runs():
    fails = mock.Mock(side_effect=lambda steps: "x" in steps)
    assert remove_steps("a" * 1000 + "x", fails) == tuple("ax")
    assert fails.call_count < 30


def test_connect_to_same_service_is_removed():
    first, second = Connect(0, "cmap"), Connect(1, "cmap")
    assert remove_steps([first, second, "x"], lambda steps: "x" in steps) == (first, "x")


def test_connect_to_other_service_stays():
    """Without it, the request would reach the first service."""
    first, second = Connect(0, "cfg"), Connect(0, "cmap")
    assert remove_steps([first, "a", second, "x"], lambda steps: "x" in steps) == (first, second, "x")


def test_other_connection_is_removed():
    """Each connection keeps its service, as in an attack that consists of episodes."""
    first, second = Connect(0, "cfg"), Connect(1, "cmap")
    assert remove_steps([first, *[second, "a"] * 20, "x"], lambda steps: "x" in steps) == (first, "x")


def test_time_limit_ends_reduction(monkeypatch):
    monkeypatch.setattr(reduction, "REDUCTION_LIMIT", -1)
    assert remove_steps("abx", lambda steps: "x" in steps) == tuple("abx")


@pytest.mark.parametrize("other_result", [None, HANG], ids=["pass", "hang"])
def test_only_same_failure_counts(other_result):
    assert reduced("abxc", lambda steps, run: CRASH if "x" in steps else other_result, CRASH) == "ax"


@pytest.mark.parametrize("error", [RuntimeError, TimeoutError])
def test_failed_start_removes_nothing(error):
    assert reduced("abx", mock.Mock(side_effect=error), CRASH) == "abx"


def test_slow_server_is_no_hang():
    def takes_five_seconds(steps, run):
        return HANG if "x" in steps or run.timeout < 5 else None

    assert reduced("abx", takes_five_seconds, HANG) == "abx"


@pytest.mark.parametrize(("failure", "timeouts"), [(CRASH, [1]), (HANG, [0.2, 10])], ids=["crash", "hang"])
def test_only_hang_is_confirmed_with_full_timeout(failure, timeouts):
    run_server = mock.Mock(return_value=failure)
    assert reduced("xa", run_server, failure) == "x"
    assert [call.args[1].timeout for call in run_server.call_args_list] == timeouts


def test_attempts_inherit_from_run():
    check = mock.Mock()
    run = Run(timeout=0.1, is_reported=True)
    reduce_attack(check, "ax", CRASH, run)
    _, attempt = check.run.call_args.args
    assert attempt.memory is run.memory
    assert (attempt.timeout, attempt.is_reported) == (0.1, False)
    assert attempt.grace > 0
