"""Under asyncio, a service ends at every stop from outside, and outlives every loss of quorum.

`random_services/oracle.py` has the exact rules.
"""

from __future__ import annotations

import random

import pytest

from tests.runtime.random_services.oracle import find_fault, is_valid
from tests.runtime.random_services.running import run_scenario
from tests.runtime.random_services.scenarios import Api, Scenario, Stop, draw_scenario, with_stops
from tests.runtime.random_services.steps import Step

each_api = pytest.mark.parametrize("api", [Api.WORK, Api.VOTE], ids=["work", "vote"])


def check(scenario):
    fault = find_fault(scenario, run_scenario(scenario))
    assert fault is None, f"{fault}: {scenario}"


def check_in_each_turn(rng, scenario, stops):
    check(scenario)
    for stopped in with_stops(rng, scenario, run_scenario(scenario).turns, stops):
        check(stopped)


@each_api
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(10), id="few"),
        pytest.param(range(10, 50), id="more", marks=pytest.mark.extended),
        pytest.param(range(50, 1000), id="many", marks=pytest.mark.thorough),
    ],
)
def test_random_function_is_stopped(api, seeds):
    for seed in seeds:
        rng = random.Random(seed)
        scenario = draw_scenario(rng, api)
        if is_valid(scenario):
            check_in_each_turn(rng, scenario, list(Stop))


def step(kind, *parts, seconds=1):
    return Step(kind, seconds, parts)


WAIT = step("wait", seconds=2)
FAIL = step("fail")

BODIES = {
    "subtask_swallows": step("subtask", step("swallow", WAIT)),
    "subtask_fails": step("handle_error", step("subtask", step("cleanup", WAIT, FAIL))),
    "anyio_group": step("anyio_group", WAIT, WAIT),
    "nested_anyio_groups": step("anyio_group", step("anyio_group", WAIT, WAIT), step("shield", WAIT)),
    "failing_group": step("handle_error", step("task_group_with_body", FAIL, WAIT)),
    "old_timeout": step("handle_error", step("old_timeout", WAIT)),
    "fails": FAIL,
}
"""Functions that once lost a stop, or are too important to leave to chance."""


@pytest.mark.sweep
@each_api
@pytest.mark.parametrize("body", BODIES.values(), ids=BODIES)
def test_known_function_is_stopped(api, body):
    rng = random.Random(0)
    for stop in Stop:
        check_in_each_turn(rng, Scenario(api, body, cleanup_seconds=3), [stop])


SLOW_ANYIO_GROUP = step("anyio_group", step("cleanup", WAIT, WAIT), WAIT)
FAILING_GROUP = step("task_group_with_body", FAIL, WAIT)

SCOPES = {
    # anyio replaces the scope's error with the stop's, and doesn't chain them.
    "timeout_of_anyio_group": step("timeout", SLOW_ANYIO_GROUP),
    "group_of_anyio_group": step("task_group_with_body", FAIL, SLOW_ANYIO_GROUP),
    # Both groups fail in the same turn, so one error delivers two requests.
    "nested_groups": step("task_group_with_body", FAIL, step("cleanup", FAILING_GROUP, WAIT)),
}


@each_api
@pytest.mark.parametrize("scope", SCOPES.values(), ids=SCOPES)
def test_stop_during_cancelled_scope(api, scope):
    """The scope exits with the stop's error, but the request that it withdraws is its own."""
    scenario = Scenario(api, step("handle_error", scope), catches_stop=True)
    check_in_each_turn(random.Random(0), scenario, [Stop.CANCEL])
