"""Tests what `check` reports if `net.host` is a cluster node or a loopback address."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from votequorum_ipc.check import Bounds, Report, check
from votequorum_ipc.check._advice.remedies import with_remedies
from votequorum_ipc.check._rendering.failure_text import FailureText
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .configurations import conf, run, write

MOVE = "move corosync-qnetd to a machine outside the cluster"


def with_qnetd(nodes: int, host: str, algorithm: str = "ffsplit", *lines: str) -> str:
    votes = "votes: 1" if algorithm == "ffsplit" else ""
    net = ("net {", f"host: {host}", f"algorithm: {algorithm}", "tls: off", "}")
    return conf(nodes, "device {", "model: net", votes, *lines, *net, "}")


def report_on(text: str) -> Report:
    return check(parse_corosync_conf(text).cluster, bounds=Bounds(faults=1))


def after_isolation(report: Report) -> dict[tuple[int, ...], tuple[int, ...]]:
    return {failure.nodeids: failure.goes_on for failure in report.failures if failure.cut_off}


@pytest.mark.parametrize("host", ["fd00::2", "FD00:0::2", "beta", "Beta."])
def test_host_is_a_single_point_of_failure(host: str) -> None:
    text = with_qnetd(2, host).replace("10.0.0.", "fd00::").replace("nodeid: 2", "nodeid: 2\nname: beta")
    [bad] = report_on(text.replace("nodeid: 1", "nodeid: 1\nname: alpha")).bad
    assert bad.text.startswith("single points of failure: node 2 (corosync-qnetd runs on node 2")


@pytest.mark.parametrize(
    ("host", "addresses", "critical"),
    [
        ("beta.example.com", ("alpha", "beta"), [2]),
        ("Beta", ("alpha.example.com", "beta.example.com"), [2]),
        ("beta", ("beta.example.com", "beta"), [2]),
        ("beta.example.net", ("alpha.example.com", "beta.example.com"), []),
        ("beta2.example.com", ("alpha", "beta"), []),
        ("db", ("db.east.example.com", "db.west.example.com"), []),
    ],
)
def test_host_with_or_without_domain(host: str, addresses: tuple[str, str], critical: list[int]) -> None:
    text = with_qnetd(2, host).replace("10.0.0.1", addresses[0]).replace("10.0.0.2", addresses[1])
    fatal_sets = report_on(text).fatal_sets
    assert [failure.nodeids[0] for failure in fatal_sets if failure.size == 1] == critical


@pytest.mark.parametrize(
    ("host", "zone", "status"),
    [("fe80::2%eth0", "", 2), ("fe80::2%2", "%eth0", 2), ("fe80::9%eth0", "%eth0", 0)],
)
def test_host_with_ipv6_zone(host: str, zone: str, status: int) -> None:
    text = with_qnetd(2, host).replace("10.0.0.1", f"fe80::1{zone}").replace("10.0.0.2", f"fe80::2{zone}")
    assert report_on(text).exit_code == status


def test_host_wins_a_split() -> None:
    """An outside qnetd would vote for node 1, which is the tie breaker, and for the larger partition."""
    assert after_isolation(report_on(with_qnetd(2, "10.0.0.2"))) == {(1,): (2,), (2,): (2,)}
    assert after_isolation(report_on(with_qnetd(3, "10.0.0.3", "lms")))[(3,)] == (3,)


def test_split_can_interrupt_quorum() -> None:
    """The host's qnetd has to wait for the other node's heartbeats, as after a crash."""
    report = report_on(with_qnetd(2, "10.0.0.2", "ffsplit", "sync_timeout: 2000"))
    assert all(FailureText(report).is_interruption(each) for each in report.failures if each.cut_off)


def test_cold_start_needs_the_host() -> None:
    assert report_on(with_qnetd(2, "10.0.0.2")).cold_start == ((2,),)


def test_four_nodes_survive_the_host() -> None:
    assert report_on(with_qnetd(4, "10.0.0.2")).exit_code == 0


@pytest.mark.parametrize("algorithm", ["ffsplit", "lms"])
def test_remedy_moves_qnetd(algorithm: str) -> None:
    [bad] = with_remedies(report_on(with_qnetd(2, "10.0.0.2", algorithm)), seconds=5).bad
    assert [str(remedy) for remedy in bad.remedies] == [MOVE]


def plan_margins(old: str, new: str, directory: Path) -> list[int]:
    files = write(directory, old, "old.conf"), write(directory, new)
    plan = json.loads(run("--json", "--faults", "1", "--from", *files).stdout)
    return [step["survives"] for step in plan["steps"]]


def test_qnetd_is_outside_until_its_host_joins(tmp_path: Path) -> None:
    old, new = (with_qnetd(nodes, "10.0.0.3", "lms") for nodes in (2, 3))
    assert plan_margins(old, new, tmp_path) == [1, 0]


@pytest.mark.parametrize("host", ["10.0.0.1", "10.0.0.2"])
def test_restart_leaves_the_host_critical(host: str, tmp_path: Path) -> None:
    old = with_qnetd(3, host, "lms")
    assert min(plan_margins(old, old + "system {\nsched_rr: no\n}\n", tmp_path)) == 0


@pytest.mark.parametrize("host", ["127.0.0.1", "127.9", "::1", "0.0.0.0", "localhost", "ip6-localhost"])
def test_loopback_is_not_settled(host: str) -> None:
    report = report_on(with_qnetd(2, host))
    [verdict] = report.inconclusive
    assert (verdict.name, report.exit_code) == ("split brain", 3)
    assert f"net.host is {host}" in verdict.text
    assert f"(assuming that {host} is a tunnel to one corosync-qnetd outside the cluster)" in report.summary


def test_tunnel_can_be_accepted(tmp_path: Path) -> None:
    file = write(tmp_path, with_qnetd(2, "127.0.0.1"))
    report = " ".join(run(file).stdout.split())
    assert "pass --accept 'split brain'" in report
    assert "cut off from the other nodes not settled" in report
    assert run("--accept", "split brain", file).exit_code == 0


@pytest.mark.parametrize(
    ("nodes", "algorithm", "status"), [(3, "ffsplit", 0), (4, "ffsplit", 3), (2, "lms", 3), (1, "ffsplit", 0)]
)
def test_loopback_needs_two_sides(nodes: int, algorithm: str, status: int) -> None:
    """No corosync-qnetd with ffsplit votes for less than half of the nodes."""
    report = report_on(with_qnetd(nodes, "127.0.0.1", algorithm))
    assert report.exit_code_accepting(["one failure ends it", "stuck"]) == status


def test_loopback_is_no_node() -> None:
    """Nodes with loopback addresses share one machine, so none of them takes qnetd with it."""
    assert report_on(with_qnetd(2, "10.0.0.1").replace("10.0.0.", "127.0.0.")).exit_code == 0


def estimate(text: str, down: str, directory: Path) -> dict[str, float | None]:
    [result] = json.loads(run("--json", "--faults", "1", "--down", down, write(directory, text)).stdout)
    return result["availability"]


@pytest.mark.parametrize(
    ("host", "down", "split_brain"),
    [("127.0.0.1", "link=0.01", None), ("127.0.0.1", "node=0.01", 0), ("10.0.0.9", "link=0.01", 0)],
)
def test_split_brain_probability(host: str, down: str, split_brain: float | None, tmp_path: Path) -> None:
    """It is unknown with a loopback address, unless the cluster never splits."""
    assert estimate(with_qnetd(2, host), down, tmp_path)["split_brain"] == split_brain


def test_estimate_mentions_doubt(tmp_path: Path) -> None:
    report = run("--down", "link=0.01", write(tmp_path, with_qnetd(2, "127.0.0.1"))).stdout
    assert "split brain is not settled, and not counted as downtime" in " ".join(report.split())


@pytest.mark.parametrize(("host", "remaining"), [("127.0.0.1", ("split brain",)), ("10.0.0.9", ())])
def test_remedy_lists_unsettled_problem(host: str, remaining: tuple[str, ...]) -> None:
    [bad] = with_remedies(report_on(with_qnetd(2, host, "2nodelms")), seconds=5).bad
    [remedy] = [remedy for remedy in bad.remedies if "ffsplit" in remedy.text]
    assert remedy.still_bad == remaining
