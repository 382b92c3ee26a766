"""Checks that two nodes never hold a lock simultaneously.

`python -m tests.running` runs 10,000 histories.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from votequorum_ipc.running.rules import HEARTBEAT, Contender, Terms
from votequorum_ipc.types import RingId

from .defects import DEFECTS, quorum_does_not_matter
from .histories import SITUATIONS, Outcome, Scene, World, history

FIRST = 3_000_000
HISTORIES = 15
"""The number of random histories in a normal test run."""

SHOWING = range(43, 63)
"""The seeds to try for each injected defect. Most defects are caught by the first seed."""


def _told(outcome: Outcome) -> str:
    """Format the end of the trace and the violation, for an assertion message."""
    end = "\n".join(outcome.trace[-40:])
    return f"{end}\nseed {outcome.seed}, {outcome.situation}: {outcome.violation}"


def test_no_two_nodes_run_it_at_once_and_one_does_when_all_is_well() -> None:
    for seed in range(FIRST, FIRST + HISTORIES):
        outcome = history(seed)
        assert outcome.violation is None, _told(outcome)


@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda situation: situation.__name__)
def test_situations_that_break_simpler_rules(situation: Callable[[Scene], None]) -> None:
    outcome = history(FIRST, situation)
    assert outcome.violation is None, _told(outcome)


@pytest.mark.parametrize("rule", DEFECTS)
def test_the_histories_show_a_rule_that_is_left_out(rule: str) -> None:
    defect, situation = DEFECTS[rule]
    with defect():
        assert any(history(seed, situation).violation for seed in SHOWING)


@pytest.mark.parametrize("ends_at_once", [False, True])
@pytest.mark.parametrize("nodes", [2, 3])
def test_after_a_split_that_fencing_should_have_ended_one_node_keeps_it(
    nodes: int, ends_at_once: bool
) -> None:
    """With `--fenced`, both partitions run the command if fencing fails. One stops when they merge."""
    with quorum_does_not_matter():
        for seed in range(FIRST, FIRST + 5):
            world = World(seed, nodes)
            world.ends_at_once = ends_at_once
            for node in range(nodes):
                world.start(node)
                world.member(node)
            _go_on(world, 40)
            assert len(world.works) == 1
            world.connect({0}, {*range(1, nodes)})
            _go_on(world, 60)
            works = [*world.works]
            assert len(works) == 2
            world.mend()
            _go_on(world, 50)
            assert len(world.works) == 1
            assert world.works[0] in works


def test_of_two_holders_that_meet_one_keeps_the_lock_though_the_other_ends_at_once() -> None:
    first, second, waiting = members = [Contender(name, Terms(5, 1), 0) for name in ("a", "b", "c")]
    _together([first], RingId(1, 1), 0)
    _together([second, waiting], RingId(2, 1), 0)
    assert None not in (first.deadline, second.deadline)
    _together(members, RingId(1, 2), 20)
    assert [member.deadline is None for member in members] == [False, True, True]


def _together(members: list[Contender], ring: RingId, now: float) -> None:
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


def test_after_short_timeouts_are_back_a_takeover_is_as_fast_as_before() -> None:
    world = World(FIRST, 3)
    lease = world.terms.lease
    for node in range(3):
        world.start(node)
        world.member(node)
    _go_on(world, 40)
    world.reload(10 * lease)
    _go_on(world, 10)
    world.reload(lease)
    # Wait until the long lease has expired, and the members have forgotten its quiet period.
    _go_on(world, 20 * lease)
    holder = world.holder()
    holder.kill()
    world.kill(holder.node)
    _go_on(world, world.terms.quiet_period + 15)
    assert world.holder() not in (None, holder)


def _go_on(world: World, seconds: float) -> None:
    """Advance the simulation, ignoring any violations."""
    end = world.now + seconds
    while world.now < end:
        world.violation = None
        world.run(end - world.now)


def test_a_seed_replays_its_history() -> None:
    assert history(5).trace == history(5).trace != history(6).trace
