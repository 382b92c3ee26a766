"""Test that the search's optimizations don't hide any states, and that the model confirms its results."""

from __future__ import annotations

import random
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cache
from itertools import combinations_with_replacement, permutations, product
from typing import NamedTuple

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
from votequorum_ipc.check._advice.remedies import with_remedies
from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check._symmetry.states import State
from votequorum_ipc.check._verdicts.proofs import ruled_out
from votequorum_ipc.check.events import Event
from votequorum_ipc.check.properties import BUILT_IN
from votequorum_ipc.check.scenario import SearchDisagreesError, replay, story_from_path
from votequorum_ipc.check.search import Search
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


class VisiblePartition(NamedTuple):
    """The part of a partition's state that an administrator can see."""

    members: tuple[int, ...]
    quorate: tuple[int, ...]


View = frozenset[VisiblePartition]
"""The part of a cluster's state that an administrator can see."""


NEVER_VIOLATED = Property("nothing", "never violated", lambda _: None)
"""A search for this property continues until it has visited every state."""


@cache
def complete_search(name: str, *, reduce: bool = True) -> Search:
    search = Search(
        Successors(HealthyCluster(*CONFIGS[name]), reduce=reduce), [NEVER_VIOLATED], Bounds()
    ).run()
    assert search.stopped is Stopped.COMPLETE
    return search


def views(search: Search) -> set[View]:
    return {
        frozenset(VisiblePartition(part.members, part.quorate) for part in state.parts)
        for state in search.states
    }


def renamed(view: View, renaming: dict[int, int]) -> View:
    def rename(nodeids: Iterable[int]) -> tuple[int, ...]:
        return tuple(sorted(renaming[nodeid] for nodeid in nodeids))

    return frozenset(VisiblePartition(rename(part.members), rename(part.quorate)) for part in view)


def renamings(successors: Successors) -> Iterator[dict[int, int]]:
    """Yield each permutation of the node ids that only swaps interchangeable nodes."""
    nodeids = successors.cluster.nodeids
    groups = successors.symmetry.interchangeable_when_down(nodeids)
    for order in permutations(nodeids):
        renaming = dict(zip(nodeids, order, strict=True))
        if all({renaming[nodeid] for nodeid in group} == set(group) for group in groups):
            yield renaming


SLOW_CONFIGS = {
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
    [pytest.param(name, marks=[pytest.mark.thorough] if name in SLOW_CONFIGS else []) for name in CONFIGS],
)


@pytest.mark.extended
@each_config
def test_optimized_search_misses_no_states(name: str) -> None:
    search = complete_search(name)
    unreduced = complete_search(name, reduce=False)
    all_renamings = list(renamings(search.successors))
    renamed_views = {renamed(view, renaming) for view in views(search) for renaming in all_renamings}
    assert renamed_views == views(unreduced)
    assert search.seen <= unreduced.seen


@pytest.mark.extended
@pytest.mark.parametrize("walks", [2, pytest.param(15, marks=pytest.mark.thorough)])
@pytest.mark.parametrize("name", CONFIGS)
def test_explored_paths_can_be_replayed_in_simulator(name: str, walks: int) -> None:
    """Replay random paths in the full model, without snapshots, and check that every step matches."""
    cluster = HealthyCluster(*CONFIGS[name])
    successors = Successors(cluster)
    rng = random.Random(name)
    for _ in range(walks):
        steps: list[tuple[Event | None, State]] = [(None, State(()))]
        for _ in range(25):
            _, state = steps[-1]
            moves = [move for move in successors.moves(state) if move.after != state]
            move = rng.choice(moves)
            steps.append((move.event, move.after))
        assert list(replay(cluster.config, story_from_path(cluster.config, steps)))


@each_config
def test_search_reports_no_false_positives(name: str) -> None:
    """The search must not find a problem that `ruled_out` has proved impossible."""
    cluster = HealthyCluster(*CONFIGS[name])
    reasons = ruled_out(cluster)
    proved = [prop for prop in BUILT_IN if prop.name in reasons]
    search = Search(Successors(cluster), proved, Bounds()).run()
    assert search.found == {}
    assert search.stopped is Stopped.COMPLETE


def weighted_config(votes: Iterable[int], device_votes: int) -> ClusterConfig:
    nodes = tuple(NodeConfig(nodeid, votes=count) for nodeid, count in enumerate(votes, 1))
    return ClusterConfig(nodes, device=DeviceConfig(votes=device_votes))


@pytest.mark.parametrize("votes", [(0, 1, 2), (0, 1, 1, 1)])
def test_node_without_votes_can_cause_split_brain(votes: tuple[int, ...]) -> None:
    """After a restart, the device's votes alone make that node quorate."""
    assert "split brain" not in ruled_out(HealthyCluster(weighted_config(votes, device_votes=2)))


@pytest.mark.thorough
@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", [DeviceKind.EXCLUSIVE, DeviceKind.FFSPLIT])
@pytest.mark.parametrize("nodes", [2, 3])
def test_proofs_hold_for_unequal_votes(nodes: int, kind: DeviceKind) -> None:
    for votes, device_votes in product(combinations_with_replacement(range(3), nodes), (1, 2)):
        if not any(votes):
            continue
        cluster = HealthyCluster(weighted_config(votes, device_votes), kind)
        proved = [prop for prop in BUILT_IN if prop.name in ruled_out(cluster)]
        assert Search(Successors(cluster), proved, Bounds(faults=2)).run().found == {}, (votes, device_votes)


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
    config = ClusterConfig.of(2, two_node=True)
    verdict = next(verdict for verdict in check(config).verdicts if verdict.stories)
    *before, last = verdict.stories[0]
    wrong = replace(last, sides=tuple(replace(side, quorate=()) for side in last.sides))
    assert list(replay(config, (*before, last)))
    with pytest.raises(SearchDisagreesError, match=re.escape(f"{last.text!r} with quorate nodes []")):
        list(replay(config, (*before, wrong)))


@pytest.mark.extended
@each_config
def test_search_misses_no_reachable_cluster_state(name: str) -> None:
    """Every state on a random walk must have been found by the search."""
    search = complete_search(name)
    successors = search.successors
    rng = random.Random(name)
    identity = successors.symmetry.identity
    known = set(map(identity, search.states))
    state = State(())
    for _ in range(1000):
        state = rng.choice([move.after for move in successors.moves(state)])
        assert identity(state) in known
        quorate_parts = [part for part in state.parts if part.quorate]
        if len(quorate_parts) > 1:
            # The search doesn't continue past a split brain.
            state = State(())


def test_parallel_search_finds_the_same_fixes() -> None:
    config = ClusterConfig.of(3, auto_tie_breaker=LOWEST, wait_for_all=True)
    report = check(config)
    serial = with_remedies(report, seconds=60, processes=1)
    parallel = with_remedies(report, seconds=60, processes=2)
    assert serial == parallel
    assert [verdict.name for verdict in serial.verdicts if verdict.remedies] == ["split brain", "flapping"]


def find_verdict(report, name):
    [verdict] = [verdict for verdict in report.verdicts if verdict.name == name]
    return verdict


def test_search_respects_the_fault_limit() -> None:
    config = ClusterConfig.of(3, auto_tie_breaker=LOWEST, wait_for_all=True)
    one_fault = check(config, bounds=Bounds(faults=1))
    two_faults = check(config, bounds=Bounds(faults=2))
    assert find_verdict(one_fault, "split brain").outcome is Reachability.NOT_WITHIN
    assert find_verdict(two_faults, "split brain").outcome is Reachability.HAPPENS


def test_state_limit_gives_undecided_verdict() -> None:
    report = check(ClusterConfig.of(4, last_man_standing=True), bounds=Bounds(states=50, faults=4))
    assert report.effort.stopped is Stopped.STATES
    assert any(verdict.outcome is Reachability.UNSETTLED for verdict in report.verdicts)


def test_interrupt_keeps_partial_report() -> None:
    def interrupt(progress: Progress) -> None:
        if progress.states > 1:
            raise KeyboardInterrupt

    config = ClusterConfig.of(5, last_man_standing=True, auto_tie_breaker=LOWEST, wait_for_all=True)
    report = check(config, progress=interrupt)
    assert report.effort.stopped is Stopped.INTERRUPTED
    assert report.effort.states > 1


def test_custom_property_violation_is_found() -> None:
    def single_quorate_node(situation: Situation) -> str | None:
        alone = [part for part in situation.partitions if part.quorate and len(part.members) == 1]
        return f"node {alone[0].members[0]} is quorate alone" if alone else None

    config = ClusterConfig.of(2, two_node=True)
    report = check(
        config, properties=[Property("single node", "a node is quorate alone", single_quorate_node)]
    )
    verdict = find_verdict(report, "single node")
    assert verdict.outcome is Reachability.HAPPENS
    assert len(verdict.stories[0][-1].quorate) == 1
