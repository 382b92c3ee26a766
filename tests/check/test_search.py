"""Test that the search's optimizations don't hide any states, and that the model confirms its results."""

from __future__ import annotations

import random
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cache
from itertools import combinations_with_replacement, permutations, product

import pytest

from votequorum_ipc.check import (
    Bounds,
    DeviceKind,
    Progress,
    Property,
    Reachability,
    Situation,
    Stopped,
    check,
)
from votequorum_ipc.check.events import Event
from votequorum_ipc.check.healthy_cluster import HealthyCluster
from votequorum_ipc.check.proofs import ruled_out
from votequorum_ipc.check.properties import BUILT_IN
from votequorum_ipc.check.remedies import with_remedies
from votequorum_ipc.check.scenario import SearchDisagreesError, replay, story_from_path
from votequorum_ipc.check.search import Search
from votequorum_ipc.check.states import State
from votequorum_ipc.check.successors import Successors
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig, TieBreaker

LOWEST = TieBreaker.LOWEST
DEVICE = DeviceConfig(votes=1)

CONFIGS: dict[str, tuple[ClusterConfig, DeviceKind | None]] = {
    "two": (ClusterConfig.of(2), None),
    "two_node": (ClusterConfig.of(2, two_node=True), None),
    "two_node without waiting": (ClusterConfig.of(2, two_node=True, wait_for_all=False), None),
    "three": (ClusterConfig.of(3), None),
    "three waiting": (ClusterConfig.of(3, wait_for_all=True), None),
    "three two_node": (ClusterConfig.of(3, two_node=True), None),
    "last man standing": (ClusterConfig.of(3, last_man_standing=True), None),
    "last man standing, waiting": (ClusterConfig.of(3, last_man_standing=True, wait_for_all=True), None),
    "tie breaker": (ClusterConfig.of(2, auto_tie_breaker=LOWEST), None),
    "tie breaker, odd": (ClusterConfig.of(3, auto_tie_breaker=LOWEST, wait_for_all=True), None),
    "a list breaks ties": (ClusterConfig.of(3, auto_tie_breaker=(2,), wait_for_all=True), None),
    "downscale": (ClusterConfig.of(3, allow_downscale=True), None),
    "uneven": (ClusterConfig((NodeConfig(1, votes=2), NodeConfig(2), NodeConfig(3))), None),
    "ffsplit": (ClusterConfig.of(2, device=DEVICE), DeviceKind.FFSPLIT),
    "2nodelms": (ClusterConfig.of(2, device=DEVICE), DeviceKind.TWO_NODE_LMS),
    "exclusive": (ClusterConfig.of(2, device=DEVICE), DeviceKind.EXCLUSIVE),
    "careless": (ClusterConfig.of(2, device=DEVICE), DeviceKind.CARELESS),
    "lms device": (ClusterConfig.of(3, device=DeviceConfig()), DeviceKind.LMS),
}

View = frozenset[tuple[tuple[int, ...], tuple[int, ...]]]
"""The part of a state that an administrator can see: each partition's members and quorate nodes."""


NOTHING = Property("nothing", "no search ends before it has seen everything", lambda _: None)


@cache
def searched(name: str, *, reduce: bool = True) -> Search:
    search = Search(Successors(HealthyCluster(*CONFIGS[name]), reduce=reduce), [NOTHING], Bounds()).run()
    assert search.stopped is Stopped.COMPLETE
    return search


def views(search: Search) -> set[View]:
    return {frozenset((one.members, one.quorate) for one in state.parts) for state in search.states}


def renamed(view: View, names: dict[int, int]) -> View:
    def to(nodeids: Iterable[int]) -> tuple[int, ...]:
        return tuple(sorted(names[nodeid] for nodeid in nodeids))

    return frozenset((to(members), to(quorate)) for members, quorate in view)


def renamings(successors: Successors) -> Iterator[dict[int, int]]:
    """Yield each permutation of the node ids that only swaps interchangeable nodes."""
    nodeids = successors.cluster.nodeids
    groups = successors.symmetry.interchangeable_when_down(nodeids)
    for order in permutations(nodeids):
        names = dict(zip(nodeids, order, strict=True))
        if all({names[nodeid] for nodeid in group} == set(group) for group in groups):
            yield names


LONGEST = {
    "last man standing, waiting",
    "last man standing",
    "lms device",
    "three waiting",
    "uneven",
    "downscale",
    "tie breaker, odd",
    "a list breaks ties",
}
"""These configurations take as long to search as all the others combined."""

each_config = pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=[pytest.mark.thorough] if name in LONGEST else []) for name in CONFIGS],
)


@pytest.mark.extended
@each_config
def test_optimized_search_misses_no_states(name: str) -> None:
    search, plain = searched(name), searched(name, reduce=False)
    names = list(renamings(search.successors))
    assert {renamed(view, way) for view in views(search) for way in names} == views(plain)
    assert search.seen <= plain.seen


@pytest.mark.extended
@pytest.mark.parametrize("walks", [2, pytest.param(15, marks=pytest.mark.thorough)])
@pytest.mark.parametrize("name", CONFIGS)
def test_explored_paths_can_be_replayed_in_simulator(name: str, walks: int) -> None:
    """Replay random paths in the full model, without snapshots, and check that every step matches."""
    whole = HealthyCluster(*CONFIGS[name])
    successors, chance = Successors(whole), random.Random(name)
    for _ in range(walks):
        steps: list[tuple[Event | None, State]] = [(None, State(()))]
        for _ in range(25):
            moves = [move for move in successors.moves(steps[-1][1]) if move.after != steps[-1][1]]
            move = chance.choice(moves)
            steps.append((move.event, move.after))
        assert list(replay(whole.config, story_from_path(whole.config, steps)))


@each_config
def test_search_reports_no_false_positives(name: str) -> None:
    """The search must not find a problem that `ruled_out` has proved impossible."""
    whole = HealthyCluster(*CONFIGS[name])
    reasons = ruled_out(whole)
    search = Search(Successors(whole), [one for one in BUILT_IN if one.name in reasons], Bounds()).run()
    assert (search.found, search.stopped) == ({}, Stopped.COMPLETE)


def weighted(votes: Iterable[int], device_votes: int) -> ClusterConfig:
    nodes = tuple(NodeConfig(nodeid, votes=count) for nodeid, count in enumerate(votes, 1))
    return ClusterConfig(nodes, device=DeviceConfig(votes=device_votes))


@pytest.mark.parametrize("votes", [(0, 1, 2), (0, 1, 1, 1)])
def test_node_without_votes_can_cause_split_brain(votes: tuple[int, ...]) -> None:
    """After a restart, the device's votes alone make that node quorate."""
    assert "split brain" not in ruled_out(HealthyCluster(weighted(votes, 2)))


@pytest.mark.thorough
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", [DeviceKind.EXCLUSIVE, DeviceKind.FFSPLIT])
@pytest.mark.parametrize("nodes", [2, 3])
def test_proofs_hold_for_unequal_votes(nodes: int, kind: DeviceKind) -> None:
    for votes, device_votes in product(combinations_with_replacement(range(3), nodes), (1, 2)):
        if not any(votes):
            continue
        whole = HealthyCluster(weighted(votes, device_votes), kind)
        proved = [one for one in BUILT_IN if one.name in ruled_out(whole)]
        assert Search(Successors(whole), proved, Bounds(faults=2)).run().found == {}, (votes, device_votes)


@pytest.mark.parametrize(
    ("config", "device", "reason"),
    [
        (ClusterConfig.of(2, expected_votes=9), None, "no partition has enough votes"),
        (
            ClusterConfig.of(2, expected_votes=9, device=DEVICE),
            DeviceKind.EXCLUSIVE,
            "no partition has enough votes",
        ),
        (
            ClusterConfig.of(2, device=DeviceConfig(votes=3)),
            DeviceKind.EXCLUSIVE,
            "a partition needs the device's vote",
        ),
    ],
)
def test_proof_explains_why_no_split_brain_occurs(config, device, reason):
    """A proof must not state that a partition needs more votes than exist."""
    text = ruled_out(HealthyCluster(config, device))["split brain"]
    assert text.startswith(reason)


def test_replay_detects_wrong_counterexample() -> None:
    one = next(one for one in check(ClusterConfig.of(2, two_node=True)).verdicts if one.stories)
    *before, last = one.stories[0]
    wrong = replace(last, sides=tuple(replace(side, quorate=()) for side in last.sides))
    assert list(replay(CONFIGS["two_node"][0], (*before, last)))
    with pytest.raises(SearchDisagreesError, match=re.escape(f"{last.text!r} with quorate nodes []")):
        list(replay(CONFIGS["two_node"][0], (*before, wrong)))


@pytest.mark.extended
@each_config
def test_search_misses_no_reachable_cluster_state(name: str) -> None:
    """Every state on a random walk must have been found by the search."""
    search = searched(name)
    successors, chance = search.successors, random.Random(name)
    identity = successors.symmetry.identity
    known = set(map(identity, search.states))
    state = State(())
    for _ in range(1000):
        state = chance.choice([move.after for move in successors.moves(state)])
        assert identity(state) in known
        if sum(bool(one.quorate) for one in state.parts) > 1:
            state = State(())


def test_parallel_search_finds_the_same_fixes() -> None:
    config = ClusterConfig.of(3, auto_tie_breaker=LOWEST, wait_for_all=True)
    report = check(config)
    alone, shared = (with_remedies(report, seconds=60, processes=count) for count in (1, 2))
    assert alone == shared
    assert [one.name for one in alone.verdicts if one.remedies] == ["split brain", "flapping"]


def test_search_respects_the_fault_limit() -> None:
    config = ClusterConfig.of(3, auto_tie_breaker=LOWEST, wait_for_all=True)
    outcomes = [
        next(one for one in check(config, bounds=Bounds(faults=faults)).verdicts if one.name == "split brain")
        for faults in (1, 2)
    ]
    assert [one.outcome for one in outcomes] == [Reachability.NOT_WITHIN, Reachability.HAPPENS]


def test_state_limit_gives_undecided_verdict() -> None:
    report = check(ClusterConfig.of(4, last_man_standing=True), bounds=Bounds(states=50, faults=4))
    assert report.effort.stopped is Stopped.STATES
    assert any(one.outcome is Reachability.UNSETTLED for one in report.verdicts)


def test_interrupt_keeps_partial_report() -> None:
    def interrupt(progress: Progress) -> None:
        if progress.states > 1:
            raise KeyboardInterrupt

    config = ClusterConfig.of(5, last_man_standing=True, auto_tie_breaker=LOWEST, wait_for_all=True)
    report = check(config, progress=interrupt)
    assert report.effort.stopped is Stopped.INTERRUPTED
    assert report.effort.states > 1


def test_custom_property_violation_is_found() -> None:
    def lonely(situation: Situation) -> str | None:
        alone = [one for one in situation.partitions if one.quorate and len(one.members) == 1]
        return f"node {alone[0].members[0]} works alone" if alone else None

    config = ClusterConfig.of(2, two_node=True)
    report = check(config, properties=[Property("lonely", "a node works alone", lonely)])
    (verdict,) = [one for one in report.verdicts if one.name == "lonely"]
    assert verdict.outcome is Reachability.HAPPENS
    assert len(verdict.stories[0][-1].quorate) == 1
