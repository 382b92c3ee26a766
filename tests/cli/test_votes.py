"""Tests that `setexpected` and `setvotes` either take effect or explain why the change was rejected."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.daemon import Daemon
from harness.waiting import eventually
from tests.conftest import StartDaemon
from votequorum_ipc import Timeout, Votequorum
from votequorum_ipc.cli.app import app

from . import quorumtool
from .agreement import assert_matches_quorumtool
from .command import votequorum_ipc

TWO_NODES = (Node(1), Node(2, "127.0.0.2"))


def test_setexpected_reaches_all_nodes(cluster3: Cluster) -> None:
    result = votequorum_ipc(cluster3[2], "setexpected", "4")
    assert (result.returncode, result.stdout, result.stderr) == (0, "Expected votes: 4\n", "")
    for daemon in cluster3:
        eventually(lambda daemon=daemon: expected_votes(daemon) == 4, otherwise="quorumtool shows 4")  # type: ignore[misc]
        assert_matches_quorumtool(daemon)


@pytest.mark.parametrize(("node_votes", "needs_device"), [(1, True), (2, False)])
def test_setexpected_counts_device(start_daemon: StartDaemon, node_votes: int, needs_device: bool) -> None:
    nodes = (Node(1, votes=node_votes), Node(2, "127.0.0.2", votes=2))
    daemon = start_daemon(Config(nodes=nodes, device=Device()))
    result = votequorum_ipc(daemon, "setexpected", str(node_votes))
    assert (result.returncode, result.stdout) == (0, f"Expected votes: {node_votes + 1}\n")
    assert "it always expects the quorum device's 1 vote" in result.stderr
    assert ("quorum needs the device's vote" in result.stderr) is needs_device
    assert expected_votes(daemon) == node_votes + 1

    result = votequorum_ipc(daemon, "setexpected", str(node_votes), "--json")
    assert json.loads(result.stdout)["expected_votes"] == node_votes + 1
    assert votequorum_ipc(daemon, "setexpected", str(node_votes + 1)).stderr == ""


def test_setexpected_with_tracking(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(nodes=TWO_NODES, quorum={"expected_votes_tracking": 1}))
    result = votequorum_ipc(daemon, "setexpected", "1")
    assert (result.returncode, result.stdout) == (0, "Expected votes: 2\n")
    assert "expected_votes_tracking" in result.stderr
    assert expected_votes(daemon) == 2


def test_unconfirmed_setexpected_exits_0(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    """While the token is lost, corosync accepts the request, and only applies it on the next ring."""

    async def time_out(self: Votequorum) -> None:
        raise Timeout("no event")

    monkeypatch.setattr(Votequorum, "next_event", time_out)
    result = CliRunner().invoke(app, ["setexpected", "1"])
    assert result.exit_code == 0
    assert "has not confirmed" in result.output


def test_setvotes_limit_with_two_node(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(nodes=TWO_NODES, quorum={"two_node": 1}))
    too_many, too_few = (votequorum_ipc(daemon, "setvotes", "1", votes) for votes in ("4", "0"))
    assert (too_many.returncode, too_few.returncode) == (1, 1)
    assert too_many.stderr == (
        "votequorum-ipc: setvotes: with two_node, the members can have at most 3 votes in total, "
        "but they would have 4\n"
    )
    assert "would lose quorum" in too_few.stderr
    assert votequorum_ipc(daemon, "setvotes", "1", "3").returncode == 0


def test_setvotes_reaches_all_nodes(cluster3: Cluster) -> None:
    result = votequorum_ipc(cluster3[1], "setvotes", "2", "3", "--json")
    assert result.returncode == 0
    assert {**json.loads(result.stdout), "time": None} == {"node_id": 2, "votes": 3, "time": None}
    for daemon in cluster3:
        eventually(lambda daemon=daemon: votes(daemon)[2] == 3, otherwise="quorumtool shows 3")  # type: ignore[misc]
        assert_matches_quorumtool(daemon)


def test_setvotes_accepts_node_name(daemon: Daemon) -> None:
    result = votequorum_ipc(daemon, "setvotes", "node1", "2")
    assert (result.returncode, result.stdout, result.stderr) == (0, "Votes of node 1: 2\n", "")
    assert votes(daemon)[1] == 2


@pytest.mark.parametrize("words", [["setvotes", "1", "1"], ["setvotes", "node1", "1"], ["setexpected", "1"]])
def test_frozen_daemon_times_out(start_daemon: StartDaemon, words: list[str]) -> None:
    daemon = start_daemon(Config())
    with daemon.frozen():
        result = votequorum_ipc(daemon, *words, "--timeout", "0.5")
    assert result.returncode == 1
    assert "corosync did not respond within 0.5 s" in result.stderr


@pytest.mark.parametrize(
    ("arguments", "code", "number", "reason"),
    [
        (
            ["setexpected", "3"],
            "INVALID_PARAM",
            7,
            "the cluster would lose quorum: with 3 expected votes, quorum is 2, "
            "but the cluster has only 1 vote; use at most 1",
        ),
        (
            ["setvotes", "99", "1"],
            "NAME_NOT_FOUND",
            17,
            "unknown node 99; run 'votequorum-ipc status' to list",
        ),
        (
            ["setvotes", "nod1", "1"],
            "NAME_NOT_FOUND",
            17,
            "unknown node 'nod1'; configured nodes: 1 (node1)",
        ),
        (
            ["setvotes", "1", "0"],
            "INVALID_PARAM",
            7,
            "the cluster would lose quorum if node 1 had 0 votes; start more",
        ),
    ],
)
def test_rejection_prints_reason_and_exits_1(
    daemon: Daemon, arguments: list[str], code: str, number: int, reason: str
) -> None:
    before = quorumtool.parsed_status(daemon)
    people, programs = votequorum_ipc(daemon, *arguments), votequorum_ipc(daemon, *arguments, "--json")
    assert (people.returncode, people.stdout, programs.returncode) == (1, "", 1)
    assert people.stderr.startswith("votequorum-ipc: ")
    assert people.stderr.count("\n") == 1
    assert reason in people.stderr
    error = json.loads(programs.stdout)["error"]
    assert (error["code"], error["number"]) == (code, number)
    assert reason in error["message"]
    assert programs.stderr == people.stderr
    assert quorumtool.parsed_status(daemon) == before


def test_setexpected_error_shows_min_or_max_votes(
    cluster3: Cluster,
) -> None:
    below, above = (votequorum_ipc(cluster3[1], "setexpected", votes) for votes in ("2", "6"))
    assert below.stderr == (
        "votequorum-ipc: expected votes must be at least 3 (the number of votes present), got 2\n"
    )
    assert above.stderr == (
        "votequorum-ipc: the cluster would lose quorum: with 6 expected votes, quorum is 4, "
        "but the cluster has only 3 votes; "
        "use at most 5, or start more nodes first\n"
    )
    assert (below.returncode, above.returncode) == (1, 1)
    assert votequorum_ipc(cluster3[1], "setexpected", "3").returncode == 0
    assert votequorum_ipc(cluster3[1], "setexpected", "5").returncode == 0


def test_missing_quorum_provider_is_reported(start_daemon: StartDaemon) -> None:
    result = votequorum_ipc(start_daemon(Config(provider=None)), "setexpected", "3")
    assert (result.returncode, result.stdout) == (1, "")
    assert "provider: corosync_votequorum" in result.stderr


def expected_votes(daemon: Daemon) -> int:
    return int(quorumtool.parsed_status(daemon)["votequorum"]["expected_votes"])


def votes(daemon: Daemon) -> dict[int, int]:
    return {member["node_id"]: member["votes"] for member in quorumtool.parsed_status(daemon)["members"]}
