"""Tests what `check` leaves open if corosync-qdevice has heuristics."""

from __future__ import annotations

import pytest

from votequorum_ipc.check import Bounds, Report, check
from votequorum_ipc.check._rendering.failure_text import FailureText
from votequorum_ipc.check.report_json import report_json
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .configurations import conf

ONE_VOTE = "votes: 1"
FAST = "timeout: 2000"
"""With this timeout, 2nodelms notices a crash in time."""


def report_on(nodes: int, algorithm: str, setting: str, mode: str = "on", host: str = "q") -> Report:
    net = ("net {", f"host: {host}", f"algorithm: {algorithm}", "}")
    heuristics = ("heuristics {", f"mode: {mode}", "exec_a: /bin/true", "}")
    text = conf(nodes, "device {", "model: net", setting, *net, *heuristics, "}")
    return check(parse_corosync_conf(text).cluster, bounds=Bounds(faults=1))


def open_rows(report: Report) -> list[str]:
    describe = FailureText(report)
    return [str(failure) for failure in report.failures if "not settled" in describe.result(failure)]


@pytest.mark.parametrize(
    ("nodes", "algorithm", "setting", "has_open_rows", "verdicts"),
    [
        (2, "ffsplit", ONE_VOTE, True, set()),
        (3, "ffsplit", ONE_VOTE, False, set()),
        (4, "ffsplit", ONE_VOTE, False, set()),
        (2, "lms", "", True, set()),
        (3, "lms", "", True, {"flapping"}),  # A split brain happens even without heuristics.
        (3, "lms", ONE_VOTE, True, {"flapping", "split brain", "one failure ends it"}),
        (2, "2nodelms", FAST, True, {"split brain", "one failure ends it"}),
    ],
)
def test_heuristics_leave_results_open(nodes, algorithm, setting, has_open_rows, verdicts) -> None:
    report = report_on(nodes, algorithm, setting)
    assert {verdict.name for verdict in report.inconclusive} == verdicts
    assert bool(open_rows(report)) is has_open_rows
    assert all(row.endswith("(isolated)") for row in open_rows(report))


@pytest.mark.parametrize(
    ("mode", "host", "reason"), [("on", "q", "heuristics"), ("off", "localhost", "on each node")]
)
def test_json_marks_open_rows(mode: str, host: str, reason: str) -> None:
    for row in report_json(report_on(2, "ffsplit", ONE_VOTE, mode, host))["failures"]:
        if row["cut_off"]:
            assert reason in row["caveat"]
        else:
            assert row["caveat"] == ""


def test_disabled_heuristics_are_settled() -> None:
    report = report_on(2, "2nodelms", FAST, mode="off")
    assert (report.exit_code, open_rows(report)) == (0, [])


def test_qnetd_on_a_node_has_no_choice() -> None:
    assert not open_rows(report_on(2, "ffsplit", ONE_VOTE, host="10.0.0.2"))
