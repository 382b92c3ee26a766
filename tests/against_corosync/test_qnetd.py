"""corosync-qnetd votes as the check predicts, and the check predicts nothing that qnetd cannot do."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path

import pytest

from harness.skipping import skip_unavailable
from tests.check.configurations import conf
from votequorum_ipc.check import DeviceKind, Side, Story, StoryStep, check
from votequorum_ipc.check._configuration.qdevice_keys import device_kind
from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check._symmetry.network_splits import normalize
from votequorum_ipc.check._verdicts.caveats import votes_for_refused_nodes
from votequorum_ipc.check._verdicts.doubts import heuristics_choices
from votequorum_ipc.check.devices import DeviceModel, Groups
from votequorum_ipc.check.events import DeviceFails, DeviceReturns, Event
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.types import TieBreaker

from .qnetd import HEURISTICS_FAIL, HEURISTICS_PASS, Qnetd, why_unavailable

TIES = {"lowest": TieBreaker.LOWEST, "highest": TieBreaker.HIGHEST, "2": 2}

QUICK_STEPS = 25
"""This many steps don't reach any known difference, so the votes must match exactly."""


MAX_RACES = 200
"""How many orders of the nodes' messages we try before we conclude that qnetd cannot cast a vote."""


@pytest.fixture(autouse=True)
def qnetd_available() -> None:
    if why_unavailable:
        skip_unavailable(why_unavailable)


def random_rings(rng: random.Random, nodes: int) -> Groups:
    """Return a random subset of the nodes, split into random rings."""
    up = [nodeid for nodeid in range(1, nodes + 1) if rng.random() < 0.85]
    parts: dict[int, list[int]] = {}
    for nodeid in up:
        parts.setdefault(rng.choice((0, 0, 1, 1, 2)), []).append(nodeid)
    return tuple(sorted(map(tuple, parts.values())))


def is_known_difference(
    kind: str, rings: Groups, votes: frozenset[int], expected: set[frozenset[int]]
) -> bool:
    """Return whether the votes differ from the model in one of the two ways that long runs have found."""
    if kind == "ffsplit":
        # In an even split, corosync-qnetd may prefer the half that forms first.
        return [len(ring) for ring in rings] == [2, 2] and votes in map(frozenset, rings)
    # It may refuse only some of the nodes that join a partition.
    return bool(votes) and any(votes < choice for choice in expected)


@pytest.mark.extended
@pytest.mark.parametrize("steps", [QUICK_STEPS, pytest.param(400, marks=pytest.mark.thorough)])
@pytest.mark.parametrize("tie_breaker", TIES)
@pytest.mark.parametrize(
    ("kind", "nodes", "keeps"), [("ffsplit", 4, True), ("ffsplit", 4, False), ("lms", 5, True)]
)
def test_model_of_qnetd_matches_real_qnetd(
    kind: str, nodes: int, keeps: bool, tie_breaker: str, steps: int, tmp_path: Path
) -> None:
    nodeids = tuple(range(1, nodes + 1))
    model = DeviceModel(DeviceKind(kind), nodeids, TIES[tie_breaker], keeps_active=keeps)
    rng = random.Random(f"{kind} {tie_breaker} {keeps}")
    rings: Groups = (nodeids,)
    history: list[object] = []
    with Qnetd(tmp_path, nodeids, kind, tie_breaker, keeps) as qnetd:
        votes = qnetd.votes_in(rings)
        assert votes == set(nodeids)
        for _ in range(steps):
            after = random_rings(rng, nodes) or rings
            expected = set(model.choices(after, True, votes, rings))
            votes, rings = qnetd.votes_in(after), after
            history.append((rings, sorted(votes)))
            if steps > QUICK_STEPS and is_known_difference(kind, rings, votes, expected):
                continue
            assert votes in expected, (history[-3:], expected)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("kind", "nodes"), [("ffsplit", 2), ("ffsplit", 3), ("lms", 2), ("lms", 3), ("2nodelms", 2)]
)
def test_heuristics_choose_the_side(kind: str, nodes: int, tmp_path: Path) -> None:
    """The last node is isolated. Each node's heuristics may pass or fail, before and after the split."""
    config = ClusterConfig.of(nodes, device=DeviceConfig())
    sides = (config.nodeids[:-1], config.nodeids[-1:])
    results = []
    for for_each_side in product([HEURISTICS_PASS, HEURISTICS_FAIL], repeat=2):
        results.append({nodeid: for_each_side[nodeid == nodes] for nodeid in config.nodeids})
    observed = set()
    with Qnetd(tmp_path, config.nodeids, kind, "lowest") as qnetd:
        for before, after, seed in product(results, results, range(2)):
            qnetd.disconnect_all()
            qnetd.heuristics = before
            qnetd.votes_in([config.nodeids])
            qnetd.heuristics = after
            observed.add(qnetd.votes_after_race(sides, seed))
    assert observed == heuristics_choices(HealthyCluster(config, DeviceKind(kind)), sides)


def rings_of(step: StoryStep) -> Groups:
    return tuple(side.members for side in step.sides)


def votes_after(qnetd: Qnetd, story: Story, seeds: Sequence[int]) -> frozenset[int]:
    """Play the first steps of a scenario, one for each seed, and return the final votes."""
    qnetd.disconnect_all()
    votes: frozenset[int] = frozenset()
    works = True
    for step, seed in zip(story, seeds, strict=False):
        if isinstance(step.event, DeviceFails | DeviceReturns):
            works = isinstance(step.event, DeviceReturns)
            qnetd.disconnect_all()
        # Without qnetd, it is up to corosync-qdevice whether a node keeps its vote.
        votes = qnetd.votes_after_race(rings_of(step), seed) if works else step.voted_for
    return votes


def find_races(qnetd: Qnetd, story: Story, known: Sequence[int] = ()) -> list[int]:
    """Return a seed for each step that makes qnetd vote as in the scenario, starting with `known`."""
    seeds = list(known)
    for step in story[len(seeds) :]:
        for seed in range(MAX_RACES):
            if votes_after(qnetd, story, [*seeds, seed]) == step.voted_for:
                seeds.append(seed)
                break
        else:
            history = [(rings_of(each), sorted(each.voted_for)) for each in story[: len(seeds) + 1]]
            pytest.fail(f"corosync-qnetd does not reproduce the last step of {history}")
    return seeds


def next_rings(nodeids: tuple[int, ...], rings: Groups) -> Iterator[Groups]:
    """Yield the rings after each crash, each start of one node, and each change of the network."""
    layouts = set()
    for places in product(range(len(nodeids) + 1), repeat=len(nodeids)):
        at = dict(zip(nodeids, places, strict=True))
        layouts.add(
            normalize({nodeid for nodeid in at if at[nodeid] == place} for place in set(places) - {0})
        )
    up = set().union(*rings)
    for after in sorted(layouts - {rings}):
        now_up = set().union(*after)
        is_crash = after == normalize(now_up.intersection(ring) for ring in rings)
        is_start = len(now_up - up) == 1 and rings == normalize(up.intersection(ring) for ring in after)
        if now_up == up or is_crash or is_start:
            yield after


def step_with(model: DeviceModel, event: Event | None, rings: Groups, votes: frozenset[int]) -> StoryStep:
    sides = [Side(ring, (), (), tuple(sorted(votes.intersection(ring)))) for ring in rings]
    return StoryStep.of(event, sides, ClusterConfig.of(model.nodeids))


def predicted_steps(model: DeviceModel, last: StoryStep) -> Iterator[StoryStep]:
    rings = rings_of(last)
    for after in next_rings(model.nodeids, rings):
        for votes in model.choices(after, True, last.voted_for, rings):
            yield step_with(model, None, after, votes)
    for votes in model.choices(rings, True, frozenset()):
        yield step_with(model, DeviceReturns(()), rings, votes)


@pytest.mark.extended
@pytest.mark.timeout(600)
@pytest.mark.parametrize("tie_breaker", ["lowest", pytest.param("2", marks=pytest.mark.thorough)])
@pytest.mark.parametrize(
    ("kind", "nodes"),
    [
        ("ffsplit", 2),
        ("lms", 2),
        ("2nodelms", 2),
        pytest.param("ffsplit", 3, marks=pytest.mark.thorough),
        pytest.param("lms", 3, marks=pytest.mark.thorough),
    ],
)
def test_real_qnetd_makes_every_predicted_choice(
    kind: str, nodes: int, tie_breaker: str, tmp_path: Path
) -> None:
    """Try every change from every reachable state, except for those that `check` only calls possible."""
    nodeids = tuple(range(1, nodes + 1))
    model = DeviceModel(DeviceKind(kind), nodeids, TIES[tie_breaker])
    all_down = step_with(model, None, (), frozenset())
    pending: list[tuple[Story, list[int]]] = [((all_down,), [0])]
    seen = {all_down.sides}
    with Qnetd(tmp_path, nodeids, kind, tie_breaker) as qnetd:
        while pending:
            story, seeds = pending.pop(0)
            for step in predicted_steps(model, story[-1]):
                longer = (*story, step)
                if votes_for_refused_nodes(longer):
                    continue
                found = find_races(qnetd, longer, seeds)
                if step.sides not in seen:
                    seen.add(step.sides)
                    pending.append((longer, found))
    assert len(seen) > 2**nodes


@pytest.mark.parametrize("steps", [150, pytest.param(3000, marks=pytest.mark.thorough)])
@pytest.mark.parametrize("kind", ["ffsplit", "lms", "2nodelms"])
def test_two_nodes_get_only_predicted_votes(kind: str, steps: int, tmp_path: Path) -> None:
    """`check` rules out a split brain for two nodes, so no race may have an outcome that the model lacks."""
    model = DeviceModel(DeviceKind(kind), (1, 2))
    rng = random.Random(kind)
    rings: Groups = ()
    votes: frozenset[int] = frozenset()
    with Qnetd(tmp_path, (1, 2), kind, "lowest") as qnetd:
        for seed in range(steps):
            if rng.random() < 0.2:
                qnetd.disconnect_all()
                expected = set(model.choices(rings, True, frozenset()))
            else:
                before, rings = rings, rng.choice(list(next_rings((1, 2), rings)))
                expected = set(model.choices(rings, True, votes, before))
                if kind == "2nodelms":
                    expected.update(model.premature_choices(rings, votes, before))
            votes = qnetd.votes_after_race(rings, seed)
            assert votes in expected, rings
            assert len(rings) < 2 or len(votes) < 2


@pytest.mark.extended
@pytest.mark.parametrize("wait_for_all", [False, pytest.param(True, marks=pytest.mark.thorough)])
@pytest.mark.parametrize(
    ("kind", "nodes", "votes", "splits"),
    [
        ("ffsplit", 2, 1, False),
        ("ffsplit", 3, 1, False),
        ("lms", 2, None, False),
        ("lms", 2, 2, False),
        ("lms", 3, None, True),
        ("lms", 3, 1, True),
        ("lms", 3, 2, True),
    ],
)
def test_real_qnetd_reproduces_reported_scenarios(
    kind: str, nodes: int, votes: int | None, splits: bool, wait_for_all: bool, tmp_path: Path
) -> None:
    config = ClusterConfig.of(nodes, device=DeviceConfig(votes=votes), wait_for_all=wait_for_all)
    report = check(config, device=DeviceKind(kind))
    assert ("split brain" in [verdict.name for verdict in report.bad]) is splits
    stories = [failure.story for failure in report.failures]
    for verdict in report.verdicts:
        stories.extend(verdict.stories)
    with Qnetd(tmp_path, config.nodeids, kind, "lowest") as qnetd:
        for story in stories:
            assert len(find_races(qnetd, story)) == len(story)


def test_real_lms_can_decide_prematurely(tmp_path: Path) -> None:
    """Node 3 moves from node 1 to node 2. If node 2 reports last, node 1 wins what looks like a tie."""
    model = DeviceModel(DeviceKind.LMS, (1, 2, 3))
    before, after = ((1, 3), (2,)), ((1,), (2, 3))
    everyone = frozenset({1, 2, 3})
    assert list(model.premature_choices(after, frozenset({1, 3}), before)) == [everyone]
    story = (
        step_with(model, None, ((1, 2, 3),), everyone),
        step_with(model, None, before, frozenset({1, 3})),
        step_with(model, None, after, everyone),
    )
    with Qnetd(tmp_path, (1, 2, 3), "lms", "lowest") as qnetd:
        assert len(find_races(qnetd, story)) == len(story)


def test_real_2nodelms_can_refuse_a_member(tmp_path: Path) -> None:
    """Node 2 starts alone, and then reports the merge before node 1 does."""
    model = DeviceModel(DeviceKind.TWO_NODE_LMS, (1, 2))
    first = frozenset({1})
    assert list(model.premature_choices(((1, 2),), first, ((1,), (2,)))) == [first]
    story = tuple(step_with(model, None, rings, first) for rings in [((1,),), ((1,), (2,)), ((1, 2),)])
    with Qnetd(tmp_path, (1, 2), "2nodelms", "lowest") as qnetd:
        assert len(find_races(qnetd, story)) == len(story)


def test_2nodelms_never_votes_for_three_nodes(tmp_path: Path) -> None:
    text = conf(3, "device {", "model: net", "net {", "host: q", "algorithm: 2nodelms", "}", "}")
    assert device_kind(parse_corosync_conf(text).cluster) is DeviceKind.NONE
    with (
        Qnetd(tmp_path, (1, 2, 3), "2nodelms", "lowest") as qnetd,
        pytest.raises(AssertionError, match="corosync-qnetd returned an error"),
    ):
        qnetd.votes_in([(1, 2, 3)])
