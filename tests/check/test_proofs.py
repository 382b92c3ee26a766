"""A proof applies up to its limit and no further, and the search never contradicts it."""

from __future__ import annotations

import contextlib
import random

import pytest

from votequorum_ipc.check import Bounds, DeviceKind
from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check._verdicts.proofs import ruled_out
from votequorum_ipc.check.properties import BUILT_IN
from votequorum_ipc.check.search import Search
from votequorum_ipc.check.successors import Successors
from votequorum_ipc.cluster import ClusterConfig, ConfigurationError, DeviceConfig, NodeConfig, TieBreaker


def healthy(votes, kind=None, device_votes=1, **options):
    """Return a cluster whose nodes have these votes. It has a quorum device if `kind` is given."""
    nodes = tuple(NodeConfig(nodeid, count) for nodeid, count in enumerate(votes, 1))
    if kind is None:
        return HealthyCluster(ClusterConfig(nodes, **options))
    config = ClusterConfig(nodes, device=DeviceConfig(votes=device_votes), **options)
    return HealthyCluster(config, DeviceKind(kind))


PROVED = {
    "even votes": (healthy([1, 1, 1, 1], expected_votes=4), "split brain", "needs 3 of 4 votes, so"),
    "low expected_votes": (healthy([1, 1, 1], expected_votes=2), "split brain", "needs 2 of 3 votes, so"),
    "one node": (healthy([1]), "split brain", "needs 1 of 1 votes, so"),
    "node without votes": (healthy([0, 1, 1]), "split brain", "needs 2 of 2 votes, so"),
    "largest quorum": (healthy([254, 255]), "split brain", "needs 255 of 509 votes, so"),
    "silent device": (healthy([1, 1], "none"), "split brain", "needs 2 of the 2 node votes, so"),
    "weak device": (
        healthy([1, 1, 1], "careless", expected_votes=4),
        "split brain",
        "needs 2 of the 3 node votes even",
    ),
    "all votes needed": (
        healthy([1, 1], "careless", expected_votes=4),
        "split brain",
        "needs 2 of the 2 node votes even",
    ),
    "exclusive device": (healthy([1, 1], "exclusive"), "split brain", "2 node votes, or 1 with"),
    "strong device": (healthy([1, 1, 1], "exclusive", 2), "split brain", "3 node votes, or 1 with"),
    "ffsplit, odd": (healthy([1, 1, 1], "ffsplit"), "split brain", "3 node votes, or 2 with"),
    "ffsplit, even": (healthy([1, 1, 1, 1], "ffsplit", 2), "split brain", "4 node votes, or 2 with"),
    "highest expected_votes": (healthy([1, 1, 1], expected_votes=5), "stuck", "enough votes"),
    "needs ffsplit": (healthy([1, 1], "ffsplit", 2), "stuck", "enough votes"),
    "needs lms": (healthy([1, 1], "lms", 2), "stuck", "enough votes"),
    "last_man_standing": (healthy([1, 1, 1], last_man_standing=True), "stuck", "enough votes"),
    "quorum is a majority": (healthy([1, 1, 1, 1], expected_votes=5), "flapping", "at least 3 votes,"),
    "majority with device": (healthy([1, 1, 1], "exclusive"), "flapping", "at least 3 of the 4 votes"),
    "pair waits for all": (healthy([1, 1], wait_for_all=True), "flapping", "the only majority"),
}

REACHABLE = {
    "half is a quorum": (healthy([1, 1, 1, 1], expected_votes=3), "split brain"),
    "vote for both halves": (healthy([1, 1], "careless"), "split brain"),
    "ffsplit, unequal votes": (healthy([1, 2], "ffsplit"), "split brain"),
    "excess expected_votes": (healthy([1, 1, 1], expected_votes=6), "stuck"),
    "needs silent device": (healthy([1, 1], "none", 2), "stuck"),
    "needs exclusive device": (healthy([1, 1], "exclusive", 2), "stuck"),
    "needs careless device": (healthy([1, 1], "careless", 2), "stuck"),
    "quorum above majority": (healthy([1, 1, 1], expected_votes=4), "flapping"),
    "two_node with three": (
        healthy([1, 1, 1], two_node=True, wait_for_all=False, expected_votes=6),
        "flapping",
    ),
    "three wait for all": (healthy([1, 1, 1], wait_for_all=True), "flapping"),
}

UNPROVABLE = {
    "overflow by nodes": healthy([255, 255], expected_votes=300),
    "overflow by device": healthy([254, 255], "exclusive"),
    "overflow by expected_votes": healthy([1, 1, 1], expected_votes=510),
    "last_man_standing, no votes": healthy([0, 1, 1], last_man_standing=True),
    "allow_downscale, no votes": healthy([0, 1, 1], allow_downscale=True),
}


def found_by_search(cluster, names, bounds):
    properties = [prop for prop in BUILT_IN if prop.name in names]
    return set(Search(Successors(cluster), properties, bounds).run().found)


@pytest.mark.parametrize(("cluster", "problem", "reason"), PROVED.values(), ids=PROVED)
def test_proof_gives_its_reason(cluster, problem, reason):
    assert reason in ruled_out(cluster)[problem]


@pytest.mark.parametrize(("cluster", "problem"), REACHABLE.values(), ids=REACHABLE)
def test_real_problem_has_no_proof(cluster, problem):
    assert problem not in ruled_out(cluster)
    assert found_by_search(cluster, [problem], Bounds()) == {problem}


@pytest.mark.parametrize("name", UNPROVABLE)
def test_no_proof_outside_assumptions(name):
    assert ruled_out(UNPROVABLE[name]) == {}


def test_downscale_defeats_vote_counting():
    assert "split brain" not in ruled_out(healthy([1, 1, 1, 1, 1], allow_downscale=True))


def test_majority_without_weakest_node():
    """The proof must not claim that the full cluster is the only majority."""
    assert "flapping" not in ruled_out(healthy([1, 1, 2], wait_for_all=True))


def random_cluster(rng):
    """Return a small cluster that votequorum accepts, and for which at least one proof succeeds."""
    while True:
        votes = rng.choices([0, 1, 2, 3], weights=[1, 8, 2, 1], k=rng.choice([2, 3, 3, 4]))
        options = {}
        if rng.random() < 0.6:
            options["expected_votes"] = max(1, sum(votes) + rng.randint(-2, 4))
        if rng.random() < 0.6:
            options["kind"] = rng.choice(list(DeviceKind))
            options["device_votes"] = rng.choice([None, 1, 1, 2, 3])
        for name in ["two_node", "wait_for_all", "last_man_standing", "allow_downscale"]:
            if rng.random() < 0.15:
                options[name] = True
        if rng.random() < 0.15:
            options["auto_tie_breaker"] = rng.choice([TieBreaker.LOWEST, TieBreaker.HIGHEST, (2,)])
        with contextlib.suppress(ConfigurationError):
            cluster = healthy(votes, **options)
            if any(votes) and ruled_out(cluster):
                return cluster


@pytest.mark.extended
@pytest.mark.parametrize("seed", range(80))
def test_search_agrees_with_proofs(seed):
    cluster = random_cluster(random.Random(seed))
    found = found_by_search(cluster, ruled_out(cluster), Bounds(states=150))
    assert not found, (cluster.config, cluster.device)
