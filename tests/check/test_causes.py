"""`check --from` exempts a problem that the old file has too, unless the new file adds a cause."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from .configurations import conf, run, with_totem, write

pytestmark = pytest.mark.sweep

LEASE = ("device {", "model: votequorum-ipc", "}")
WAIT = "wait_for_all: 1"
TWO_NODE = conf(2, "two_node: 1")


def qnetd(nodes: int, host: str, algorithm: str = "ffsplit") -> str:
    votes = "votes: 1" if algorithm == "ffsplit" else ""
    net = ("net {", f"host: {host}", f"algorithm: {algorithm}", "}")
    return conf(nodes, "device {", "model: net", votes, *net, "}")


def plan(old: str, new: str, directory: Path) -> tuple[int, str]:
    result = run("--json", "--from", write(directory, old, "old.conf"), write(directory, new))
    return result.exit_code, json.loads(result.stdout)["reason"]


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        pytest.param(conf(3, *LEASE), conf(3, WAIT), "a majority can lose quorum", id="lease to wait"),
        pytest.param(conf(3, WAIT), conf(3, *LEASE), "a majority can lose quorum", id="wait to lease"),
        pytest.param(TWO_NODE, qnetd(3, "q", "lms"), "split brain possible", id="two_node to lms"),
        pytest.param(conf(2), qnetd(2, "10.0.0.2"), "single point of failure", id="qnetd on a node"),
    ],
)
def test_new_cause_is_a_problem(old: str, new: str, problem: str, tmp_path: Path) -> None:
    status, reason = plan(old, new, tmp_path)
    assert status == 2
    assert reason.startswith("the new file introduces a problem")
    assert problem in reason


def test_old_problem_hides_no_doubt(tmp_path: Path) -> None:
    status, reason = plan(TWO_NODE, qnetd(2, "127.0.0.1"), tmp_path)
    assert status == 3
    assert "split brain" in reason


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param(conf(3, *LEASE), conf(4, *LEASE), id="lease"),
        pytest.param(conf(3, WAIT), conf(4, WAIT), id="wait"),
        pytest.param(conf(3, WAIT, *LEASE), conf(3, *LEASE), id="lease without wait"),
        pytest.param(qnetd(2, "127.0.0.1"), with_totem(qnetd(2, "127.0.0.1"), "token: 5000"), id="tunnel"),
    ],
)
def test_old_cause_is_exempt(old: str, new: str, tmp_path: Path) -> None:
    assert plan(old, new, tmp_path) == (0, "")
