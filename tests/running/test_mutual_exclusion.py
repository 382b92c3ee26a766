"""Checks that two nodes never hold a lock simultaneously.

`python -m tests.running` runs 10,000 histories.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from votequorum_ipc._running.rules import HEARTBEAT, Contender, Terms
from votequorum_ipc.types import RingId

from .defects import DEFECTS, quorum_ignored
from .histories import SCENARIOS, Outcome, ScenarioContext, World, history

FIRST_SEED = 3_000_000
HISTORIES = 15
"""The number of random histories in a normal test run."""

DEFECT_SEEDS = range(43, 63)
"""The seeds to try for each injected defect. Most defects are caught by the first seed."""


def _format_failure(outcome: Outcome) -> str:
    """Format the end of the trace and the violation, for an assertion message."""
    end = "\n".join(outcome.trace[-40:])
    return f"{end}\nseed {outcome.seed}, {outcome.scenario}: {outcome.violation}"


def test_lock_is_exclusive_and_eventually_acquired() -> None:
    for seed in range(FIRST_SEED, FIRST_SEED + HISTORIES):
        outcome = history(seed)
        assert outcome.violation is None, _format_failure(outcome)


@pytest.mark.extended
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_mutual_exclusion_holds_in_edge_cases(scenario: Callable[[ScenarioContext], None]) -> None:
    """Each scenario breaks a simpler version of the locking rules."""
    outcome = history(FIRST_SEED, scenario)
    assert outcome.violation is None, _format_failure(outcome)


@pytest.mark.extended
@pytest.mark.parametrize("rule", DEFECTS)
def test_simulation_detects_deliberately_broken_lock(rule: str) -> None:
    defect, scenario = DEFECTS[rule]
    with defect():
        assert any(history(seed, scenario).violation for seed in DEFECT_SEEDS)


@pytest.mark.parametrize("stops_immediately", [False, True])
@pytest.mark.parametrize("nodes", [2, 3])
def test_one_node_holds_lock_after_split_brain(nodes: int, stops_immediately: bool) -> None:
    """With `--fenced`, both partitions run the command if fencing fails. One stops when they merge."""
    with quorum_ignored():
        for seed in range(FIRST_SEED, FIRST_SEED + 5):
            world = World(seed, nodes)
            world.stops_immediately = stops_immediately
            for node in range(nodes):
                world.start(node)
                world.start_member(node)
            _advance(world, 40)
            assert len(world.works) == 1
            world.partition({0}, {*range(1, nodes)})
            _advance(world, 60)
            works = [*world.works]
            assert len(works) == 2
            world.heal()
            _advance(world, 50)
            assert len(world.works) == 1
            assert world.works[0] in works


def test_lock_has_one_holder_after_partitions_merge() -> None:
    """This must hold even if the other holder's command stops immediately."""
    first, second, waiting = members = [Contender(name, Terms(5, 1), 0) for name in ("a", "b", "c")]
    _run_in_ring([first], RingId(1, 1), 0)
    _run_in_ring([second, waiting], RingId(2, 1), 0)
    assert None not in (first.deadline, second.deadline)
    _run_in_ring(members, RingId(1, 2), 20)
    assert [member.deadline is None for member in members] == [False, True, True]


def test_late_release_reveals_frozen_corosync() -> None:
    """A member that is releasing the lock sends no other message whose delay it could notice."""
    member = Contender("a", Terms(5, 1, device=4), 0)
    _run_in_ring([member], RingId(1, 1), 0)
    assert member.deadline is not None
    member.outgoing.clear()
    now = 20.0
    member.on_work_stopped(now)
    while now < 60:
        now += HEARTBEAT
        member.tick(now)
    while member.outgoing:
        member.on_message(member.outgoing.pop(0), 0, now)
    assert member.deadline is None


def _run_in_ring(members: list[Contender], ring: RingId, now: float) -> None:
    """Simulate 20 seconds in one ring.

    Messages from earlier entries in `members` are delivered first, and commands stop instantly.
    """
    for member in members:
        member.on_ring(ring, now)
        member.on_quorum(ring, True, now)
    for _ in range(40):
        while sender := next((member for member in members if member.outgoing), None):
            message = sender.outgoing.pop(0)
            for member in members:
                member.on_message(message, members.index(sender), now)
                if member.deadline is None and member._work_may_be_running:
                    member.on_work_stopped(now)
        now += HEARTBEAT
        for member in members:
            member.tick(now)


def test_shorter_token_timeout_speeds_up_lock_takeover() -> None:
    """A long lease must not delay takeovers after the short timeouts have been restored."""
    world = World(FIRST_SEED, 3)
    lease = world.terms.lease
    for node in range(3):
        world.start(node)
        world.start_member(node)
    _advance(world, 40)
    world.reload(10 * lease)
    _advance(world, 10)
    world.reload(lease)
    # Wait until the long lease has expired, and the members have forgotten its quiet period.
    _advance(world, 20 * lease)
    holder = world.holder()
    holder.kill()
    world.kill(holder.node)
    _advance(world, world.terms.quiet_period + 15)
    assert world.holder() not in (None, holder)


def _advance(world: World, seconds: float) -> None:
    """Advance the simulation, ignoring any violations."""
    end = world.now + seconds
    while world.now < end:
        world.violation = None
        world.run(end - world.now)


def test_simulation_is_deterministic_for_a_given_seed() -> None:
    assert history(5).trace == history(5).trace != history(6).trace
