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


def random_rings(chance: random.Random, nodes: int) -> Groups:
    """Return a random subset of the nodes, split into random rings."""
    up = [nodeid for nodeid in range(1, nodes + 1) if chance.random() < 0.85]
    parts: dict[int, list[int]] = {}
    for nodeid in up:
        parts.setdefault(chance.choice((0, 0, 1, 1, 2)), []).append(nodeid)
    return tuple(sorted(map(tuple, parts.values())))


DIFFERENCE = pytest.mark.xfail(
    strict=False,
    reason="corosync-qnetd may prefer the half that forms first, or refuse only some of the nodes that join",
)
"""Longer runs found these two cases, which the check does not model."""


@pytest.mark.parametrize("steps", [25, pytest.param(400, marks=[pytest.mark.thorough, DIFFERENCE])])
@pytest.mark.parametrize("tie_breaker", TIES)
@pytest.mark.parametrize(
    ("kind", "nodes", "keeps"), [("ffsplit", 4, True), ("ffsplit", 4, False), ("lms", 5, True)]
)
def test_qnetd_votes_match_model(
    kind: str, nodes: int, keeps: bool, tie_breaker: str, steps: int, tmp_path: Path
) -> None:
    if why_unavailable:
        skip_unavailable(why_unavailable)
    nodeids = tuple(range(1, nodes + 1))
    model = DeviceModel(DeviceKind(kind), nodeids, TIES[tie_breaker], keeps_active=keeps)
    chance = random.Random(f"{kind} {tie_breaker} {keeps}")
    rings: Groups = (nodeids,)
    story: list[object] = []
    with Qnetd(tmp_path, nodeids, kind, tie_breaker, keeps) as qnetd:
        votes = frozenset(qnetd.votes_in(rings))
        assert votes == set(nodeids)
        for _ in range(steps):
            after = random_rings(chance, nodes) or rings
            expected = set(model.choices(after, True, votes, rings))
            votes, rings = frozenset(qnetd.votes_in(after)), after
            story.append((rings, sorted(votes)))
            assert votes in expected, (story[-3:], expected)
