"""Test that a verdict never claims more than the search actually covered."""

from __future__ import annotations

from typing import Any

import pytest

from votequorum_ipc.check import Bounds, DeviceKind, Property, Reachability, Report, Stopped, Verdict, check
from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check.properties import FLAPPING
from votequorum_ipc.check.report_json import report_json
from votequorum_ipc.check.search import Search
from votequorum_ipc.check.successors import Successors
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig


def verdict(report: Report, name: str) -> Verdict:
    (one,) = [one for one in report.verdicts if one.name == name]
    return one


@pytest.mark.parametrize(
    ("nodes", "options", "faults", "left_out"),
    [
        (6, {}, None, []),
        (7, {}, 2, ["network changes"]),
        (7, {}, 3, ["network changes", "more than 2 nodes"]),
        (7, {"wait_for_all": True}, 2, ["network changes", "some of the orders"]),
        (3, {"last_man_standing": True}, None, []),
        (4, {"last_man_standing": True}, None, []),
        (5, {"last_man_standing": True}, None, ["last_man_standing windows", "some of the orders"]),
        (4, {"device": DeviceConfig(votes=1)}, None, []),
        (5, {"device": DeviceConfig(votes=1)}, None, ["some of the orders"]),
    ],
)
def test_search_reports_which_cases_it_skipped(
    nodes: int, options: dict[str, Any], faults: int | None, left_out: list[str]
) -> None:
    told = Successors(HealthyCluster(ClusterConfig.of(nodes, **options))).omissions(faults)
    assert [line.startswith(start) for line, start in zip(told, left_out, strict=True)] == [True] * len(told)


def test_incomplete_search_is_inconclusive() -> None:
    report = check(ClusterConfig.of(5, last_man_standing=True), bounds=Bounds(faults=1))
    split = verdict(report, "split brain")
    assert split.outcome is Reachability.NOT_WITHIN
    shown = {one["name"]: one["not_looked_at"] for one in report_json(report)["verdicts"]}
    assert shown["split brain"] == list(split.not_looked_at) != []


def test_states_after_a_split_brain_are_not_explored() -> None:
    """The search stops at a split brain, and the other verdicts list that as an omission."""
    flapping = verdict(check(ClusterConfig.of(3, two_node=True)), "flapping")
    assert (flapping.outcome, flapping.not_looked_at) == (
        Reachability.NOT_WITHIN,
        ("events after a split brain",),
    )


def test_large_cluster_check_is_marked_incomplete(monkeypatch: pytest.MonkeyPatch) -> None:
    """Above a node limit, the check does not try failures in different orders."""
    monkeypatch.setattr("votequorum_ipc.check.checker._MAX_NODES_FOR_ORDERING", 4)
    report = check(ClusterConfig.of(5, last_man_standing=True), bounds=Bounds(faults=1, states=20))
    assert verdict(report, "memory").outcome is Reachability.NOT_WITHIN


def test_search_tries_multiway_partitions() -> None:
    """The search would miss this counterexample if it only tried two-way splits."""
    successors = Successors(HealthyCluster(ClusterConfig.of(4, wait_for_all=True)))
    assert Search(successors, [FLAPPING], Bounds()).run().found


def test_quorum_can_flap_with_wait_for_all() -> None:
    """The report must mention that the outcome depends on which node sends its state first."""
    flapping = verdict(check(ClusterConfig.of(3, wait_for_all=True)), "flapping")
    assert flapping.outcome is Reachability.HAPPENS
    assert "sends its state first" in flapping.text


def test_stop_below_fault_limit_exits_3() -> None:
    config = ClusterConfig.of(3, device=DeviceConfig(votes=1))
    report = check(config, device=DeviceKind.LMS, bounds=Bounds(faults=5, states=120))
    assert (report.effort.faults, report.exit_code) == (1, 3)


def test_giving_up_below_fault_limit_exits_3(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("votequorum_ipc.check.search._EXTRA_STATES", 1)
    always = Property("always", "", lambda _: "always")
    report = check(ClusterConfig.of(3, wait_for_all=True), properties=[always], bounds=Bounds(faults=5))
    assert (report.effort.stopped, report.exit_code_accepting(["always"])) == (Stopped.ENOUGH, 3)
