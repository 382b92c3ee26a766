"""Runs a few histories as part of the test suite, and tests that the checks catch bugs."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from .__main__ import summary
from .defects import DEFECTS
from .history import run
from .schedule import CAN_SEED_SCHEDULER

pytestmark = pytest.mark.skipif(not CAN_SEED_SCHEDULER, reason="this trio has no hooks to seed its scheduler")

FIRST_SEED = 7_000_000
"""The start of a long range of seeds whose histories satisfy all invariants."""


@pytest.mark.extended
@pytest.mark.parametrize(
    "number", [*range(1, 7), *(pytest.param(each, marks=pytest.mark.thorough) for each in range(7, 12))]
)
def test_random_cluster_scenario_keeps_invariants(number: int) -> None:
    """`make soak` runs 10,000 others."""
    outcome = run(FIRST_SEED + number)
    assert outcome.violation is None, summary(outcome)


REGRESSION_SEEDS = {
    3_002_077: "only the quorum connection was closed, and the last membership change omitted a restart",
    7_000_280: "a reload excluded a device that was about to register again, and its name stayed registered",
    30_000_074: "two other nodes changed between their responses, and a view had one before and one after",
    311_707_492: "the final check came just after a failing device had changed the quorum state",
    457_288_969: "the checks missed that Lost and Connected were among the dropped changes",
    554_696_065: "the checks missed that a reload notification restarts the timeout",
    555_000_007: "the first query after a reconnect was repeated, and reported a change before Connected",
    555_000_041: "the checks misjudged a first view without a status, which a cancelled call had read",
    556_000_065: "a call was cancelled while it closed a dead connection, and the loss was never reported",
    627_133_732: "the checks missed a reload during a hang that ended before the call did",
    787_522_781: "the checks missed the changes that a cancelled anext had saved",
    900_104_758: "the checks missed a former member from a first status that a cancelled call had read",
    938_729_252: "the checks missed a former member from a first view with a pending decision",
    1_054_414_840: "a device restarted immediately, corosync lost its name, and its vote stayed in place",
    1_054_419_232: "the checks missed that the watcher knew the device of a former member",
}
"""Seeds that have found a bug in the past."""


@pytest.mark.extended
@pytest.mark.parametrize("seed", REGRESSION_SEEDS)
def test_seeds_that_once_found_bugs_now_pass(seed: int) -> None:
    assert run(seed).violation is None, REGRESSION_SEEDS[seed]


TRACE = "import sys; from tests.simulation.history import run; print(*run(int(sys.argv[1])).trace, sep='\\n')"


@pytest.mark.extended
def test_replay_is_deterministic() -> None:
    """The trace must be identical in another process, with another hash seed."""
    seed = FIRST_SEED + 4
    here = run(seed).trace
    assert here == run(seed).trace
    elsewhere = subprocess.run(
        [sys.executable, "-c", TRACE, str(seed)],
        env=os.environ | {"PYTHONHASHSEED": str(seed)},
        capture_output=True,
        check=True,
    )
    assert elsewhere.stdout == ("\n".join(here) + "\n").encode()


@pytest.mark.extended
def test_seeds_give_different_traces() -> None:
    assert run(FIRST_SEED + 1).trace != run(FIRST_SEED + 2).trace


FOUND_AT = {
    "a view keeps the last known state": 1,
    "announcements during a query are not seen": 0,
    "a status mixes two moments": 0,
    "every seventh change is lost": 52,
    "a change is reported twice": 5,
    "a cancelled query loses changes": 47,
    "a watcher waits forever for a hanging daemon": 0,
    "a daemon without a provider is trusted": 52,
    "a lost daemon is not looked for again": 50,
    "the loss of quorum is reported one view late": 24,
    "a vote for one ring is cast for another": 0,
    "a decision that fails is a yes": 55,
    "a device leaves its vote behind": 3,
    "a device that once said yes keeps voting": 3,
}
"""For each defect, the number of a short history that finds it.

If that history stops finding the defect, the test tries the following ones. To find a new number, run `python
-m tests.simulation --defects`.
"""


@pytest.mark.thorough
@pytest.mark.parametrize("name", DEFECTS)
def test_simulation_detects_injected_bug(name: str) -> None:
    first = FIRST_SEED + FOUND_AT[name]
    for seed in range(first, first + 200):
        with DEFECTS[name]():
            outcome = run(seed)
        if outcome.violation is not None:
            return
    pytest.fail(f"no history detected the injected defect {name!r}")
