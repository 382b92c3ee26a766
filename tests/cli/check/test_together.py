"""Test that the order of the files never changes the result of `check --together`."""

from __future__ import annotations

import json
import random
from itertools import combinations
from pathlib import Path

import pytest

from tests.check.configurations import conf, run, with_totem, write

MISSPELLED = with_totem(conf(3), "tokn: 5000")

QUORUM_OPTIONS = {
    "plain": [],
    "wait_for_all": ["wait_for_all: 1"],
    "two_node": ["two_node: 1", "wait_for_all: 0"],
    "tie_breaker": ["auto_tie_breaker: 1"],
    "last_man_standing": ["last_man_standing: 1"],
    "tracking": ["expected_votes_tracking: 1"],
    "custom_device": ["device {", "model: custom", "votes: 1", "}"],
    "ffsplit": ["device {", "model: net", "votes: 1", "net {", "host: q", "}", "}"],
}


def generate_file(rng: random.Random, votes: list[int], quorum: list[str]) -> str:
    """List the nodes in random order. They have no link 0, so a node that lacks its name cannot start."""
    nodes = []
    for nodeid, count in enumerate(votes, 1):
        name = f"name: n{nodeid}"
        if nodeid == 2 and rng.random() < 0.1:
            name = ""
        nodes.append(
            f"node {{\nnodeid: {nodeid}\n{name}\nquorum_votes: {count}\nring1_addr: 10.0.0.{nodeid}\n}}\n"
        )
    rng.shuffle(nodes)
    return conf(0, *quorum).replace("nodelist {\n", "nodelist {\n" + "".join(nodes))


@pytest.mark.sweep
@pytest.mark.parametrize("votes", [[1, 1, 1], [1, 1], [2, 1, 1]], ids=str)
@pytest.mark.parametrize("options", QUORUM_OPTIONS)
def test_order_keeps_exit_status(options: str, votes: list[int], tmp_path: Path) -> None:
    rng = random.Random(f"{options} {votes}")
    lines = ["", *(f"expected_votes: {count}" for count in range(1, sum(votes) + 2))]
    command = ["--together", "--json", "--no-remedies", "--faults", "2", "--accept", "one failure ends it"]
    for pair in combinations(lines, 2):
        texts = [generate_file(rng, votes, [line, *QUORUM_OPTIONS[options]]) for line in pair]
        first = write(tmp_path, texts[0], "a.conf")
        second = write(tmp_path, texts[1], "b.conf")
        assert run(*command, first, second).exit_code == run(*command, second, first).exit_code, texts


def test_lowest_expected_votes_are_checked(tmp_path: Path) -> None:
    default = write(tmp_path, conf(3), "a.conf")
    lower = write(tmp_path, conf(3, "expected_votes: 2"), "b.conf")
    [report] = json.loads(run("--together", "--json", default, lower).stdout)
    assert (report["name"], report["exit_code"]) == (str(lower), 0)


@pytest.mark.parametrize("position", range(3))
def test_warning_of_any_file_is_shown(position: int, tmp_path: Path) -> None:
    files = [write(tmp_path, conf(3), name) for name in ("a.conf", "b.conf")]
    files.insert(position, write(tmp_path, MISSPELLED, "c.conf"))
    [report] = json.loads(run("--together", "--json", *files).stdout)
    [warning] = report["warnings"]
    assert "tokn" in warning
    assert "c.conf" in report["name"] + warning


def test_shared_warning_is_shown_once(tmp_path: Path) -> None:
    files = [write(tmp_path, MISSPELLED, name) for name in ("a.conf", "b.conf")]
    [report] = json.loads(run("--together", "--json", *files).stdout)
    assert len(report["warnings"]) == 1
