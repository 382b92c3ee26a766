"""corosync-qnetd votes as the check predicts."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from harness.skipping import skip_unavailable
from votequorum_ipc.check.devices import DeviceKind, DeviceModel, Groups
from votequorum_ipc.types import TieBreaker

from .qnetd import Qnetd, why_unavailable

TIES = {"lowest": TieBreaker.LOWEST, "highest": TieBreaker.HIGHEST, "2": 2}

QUICK_STEPS = 25
"""This many steps don't reach any known difference, so the votes must match exactly."""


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


@pytest.mark.parametrize("steps", [QUICK_STEPS, pytest.param(400, marks=pytest.mark.thorough)])
@pytest.mark.parametrize("tie_breaker", TIES)
@pytest.mark.parametrize(
    ("kind", "nodes", "keeps"), [("ffsplit", 4, True), ("ffsplit", 4, False), ("lms", 5, True)]
)
def test_model_of_qnetd_matches_real_qnetd(
    kind: str, nodes: int, keeps: bool, tie_breaker: str, steps: int, tmp_path: Path
) -> None:
    if why_unavailable:
        skip_unavailable(why_unavailable)
    nodeids = tuple(range(1, nodes + 1))
    model = DeviceModel(DeviceKind(kind), nodeids, TIES[tie_breaker], keeps_active=keeps)
    rng = random.Random(f"{kind} {tie_breaker} {keeps}")
    rings: Groups = (nodeids,)
    history: list[object] = []
    with Qnetd(tmp_path, nodeids, kind, tie_breaker, keeps) as qnetd:
        votes = frozenset(qnetd.votes_in(rings))
        assert votes == set(nodeids)
        for _ in range(steps):
            after = random_rings(rng, nodes) or rings
            expected = set(model.choices(after, True, votes, rings))
            votes, rings = frozenset(qnetd.votes_in(after)), after
            history.append((rings, sorted(votes)))
            if steps > QUICK_STEPS and is_known_difference(kind, rings, votes, expected):
                continue
            assert votes in expected, (history[-3:], expected)
