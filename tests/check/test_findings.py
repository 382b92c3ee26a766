"""Test that the checker finds the problems that corosync's manual warns about.

We also break votequorum's rules on purpose, and verify that the report changes.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Callable
from typing import Any

import pytest

from votequorum_ipc.check import Bounds, DeviceKind, Reachability, Report, Situation, Verdict, check
from votequorum_ipc.cluster import (
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    NodeConfig,
    TieBreaker,
    multicasts,
    votes,
)

LOWEST = TieBreaker.LOWEST
DEVICE = DeviceConfig(votes=1)


def verdict(report: Report, name: str) -> Verdict:
    (one,) = [one for one in report.verdicts if one.name == name]
    return one


def outcome(config: ClusterConfig, name: str, device: DeviceKind | None = None) -> Reachability:
    return verdict(check(config, device=device), name).outcome


def events(one: Verdict) -> list[str]:
    return [step.text for step in one.stories[0] if step.event is not None]


def test_default_three_node_config_is_safe() -> None:
    report = check(ClusterConfig.of(3))
    assert report.exit_code == 0
    assert {one.outcome for one in report.verdicts if one.is_bad} == {Reachability.CANNOT_HAPPEN}


def test_report_and_situation_are_hashable() -> None:
    report = check(ClusterConfig.of(1))
    situation = Situation(report.config, report.rules, (), (1,), timers_run=False, device_works=False)
    assert len({report, copy.copy(report), situation, copy.deepcopy(situation)}) == 2


def test_two_node_option_allows_split_brain() -> None:
    """Without fencing, a single partition is enough."""
    one = verdict(check(ClusterConfig.of(2, two_node=True)), "split brain")
    assert events(one) == ["the network splits: 1 | 2"]


def test_two_node_with_3_nodes_gets_a_warning() -> None:
    report = check(ClusterConfig.of(3, two_node=True))
    assert any("two_node is meant for two nodes" in sentence for sentence in report.in_words)
    assert verdict(report, "split brain").outcome is Reachability.HAPPENS


def test_tie_breaker_can_cause_split_brain() -> None:
    """With an odd number of votes and wait_for_all, two events are enough."""
    one = verdict(check(ClusterConfig.of(3, auto_tie_breaker=LOWEST, wait_for_all=True)), "split brain")
    assert len(events(one)) == 2


def test_last_man_standing_allows_split_brain() -> None:
    config = ClusterConfig.of(4, last_man_standing=True)
    one = verdict(check(config, bounds=Bounds(faults=2)), "split brain")
    assert any("window" in event for event in events(one))


def test_two_nodes_tolerate_no_failure_by_default() -> None:
    assert outcome(ClusterConfig.of(2), "one failure ends it") is Reachability.HAPPENS


@pytest.mark.parametrize(
    ("nodes", "kind", "expected"),
    [
        (2, DeviceKind.FFSPLIT, Reachability.CANNOT_HAPPEN),
        (2, DeviceKind.EXCLUSIVE, Reachability.CANNOT_HAPPEN),
        (2, DeviceKind.CARELESS, Reachability.HAPPENS),
        (3, DeviceKind.EXCLUSIVE, Reachability.HAPPENS),
    ],
)
def test_split_brain_depends_on_qdevice_algorithm(
    nodes: int, kind: DeviceKind, expected: Reachability
) -> None:
    assert outcome(ClusterConfig.of(nodes, device=DEVICE), "split brain", kind) is expected


def test_excess_expected_votes_prevent_quorum() -> None:
    assert outcome(ClusterConfig.of(3, expected_votes=7), "stuck") is Reachability.HAPPENS


# Mutation tests

Change = Callable[[pytest.MonkeyPatch], None]


def _calculates(change: Callable[[int, Any], int]) -> Change:
    def apply(patch: pytest.MonkeyPatch) -> None:
        real = votes.calculate_quorum
        patch.setattr(votes, "calculate_quorum", lambda vq, **how: change(real(vq, **how), vq))

    return apply


def _replaces(module: Any, name: str, new: Callable[..., Any]) -> Change:
    return lambda patch: patch.setattr(module, name, new)


def _wraps(module: Any, name: str, wrapper: Callable[..., Any]) -> Change:
    def apply(patch: pytest.MonkeyPatch) -> None:
        real = getattr(module, name)
        patch.setattr(module, name, lambda *args, **how: wrapper(real, *args, **how))

    return apply


def _forget_expected_votes(real: Callable[..., Any], vq: Any, node: Any) -> None:
    real(vq, node)
    vq.db.set_expected_votes(1)
    vq.quorum = 1


def _skip_wait_for_all(real: Callable[..., Any], vq: Any, total_votes: int) -> None:
    vq.wait_for_all_status = False
    real(vq, total_votes)


def _never_lose_quorum(real: Callable[..., Any], vq: Any, total_votes: int) -> None:
    was = vq.quorate
    real(vq, total_votes)
    vq.quorate = vq.quorate or was


MUTATIONS: dict[str, tuple[Change, ClusterConfig, DeviceKind | None]] = {
    "quorum is half": (_calculates(lambda quorum, _: quorum - 1), ClusterConfig.of(3), None),
    "quorum is half, of four": (_calculates(lambda quorum, _: quorum - 1), ClusterConfig.of(4), None),
    "quorum is one more": (_calculates(lambda quorum, _: quorum + 1), ClusterConfig.of(3), None),
    "quorum is all": (
        _calculates(lambda quorum, vq: len(vq.rules.warnings) + len(vq.rules.config.nodes)),
        ClusterConfig.of(3),
        None,
    ),
    "quorum is never lost": (_wraps(votes, "_decide", _never_lose_quorum), ClusterConfig.of(3), None),
    "expected votes are forgotten": (
        _wraps(multicasts, "_disable_last_man_standing_if_uneven", _forget_expected_votes),
        ClusterConfig.of(3, last_man_standing=True),
        None,
    ),
    "the lost are counted": (
        _replaces(votes, "votes_present", lambda vq: len(vq.rules.config.nodes)),
        ClusterConfig.of(3),
        None,
    ),
    "nobody waits for all": (
        _wraps(votes, "_decide", _skip_wait_for_all),
        ClusterConfig.of(2, two_node=True),
        None,
    ),
    "waiting never ends": (
        _wraps(votes, "_decide", lambda real, vq, total: setattr(vq, "quorate", False)),
        ClusterConfig.of(3, wait_for_all=True),
        None,
    ),
    "both halves win ties": (
        _replaces(votes, "has_tie_breaker_node", lambda vq: True),
        ClusterConfig.of(4, auto_tie_breaker=LOWEST),
        None,
    ),
    "neither half wins ties": (
        _replaces(votes, "has_tie_breaker_node", lambda vq: False),
        ClusterConfig.of(2, auto_tie_breaker=LOWEST),
        None,
    ),
    "the device votes for everybody": (
        _replaces(votes, "votes_present", lambda vq: vq.db.member_votes + vq.db.qdevice.votes),
        ClusterConfig.of(2, device=DEVICE),
        DeviceKind.FFSPLIT,
    ),
    "the device votes for nobody": (
        _replaces(votes, "votes_present", lambda vq: vq.db.member_votes),
        ClusterConfig.of(2, device=DEVICE),
        DeviceKind.FFSPLIT,
    ),
}


BOUNDS = Bounds(faults=2, states=200)
"""We have to limit the search, because a mutated rule can make the state space infinite."""


def summary(config: ClusterConfig, device: DeviceKind | None) -> list[object]:
    report = check(config, device=device, bounds=BOUNDS)
    verdicts = [(one.name, one.outcome) for one in report.verdicts]
    return [verdicts, report.cold_start, [str(one) for one in report.fatal_sets]]


@pytest.mark.extended
@pytest.mark.parametrize("name", MUTATIONS)
def test_checker_detects_injected_votequorum_bugs(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    change, config, device = MUTATIONS[name]
    before = summary(config, device)
    change(monkeypatch)
    assert summary(config, device) != before


@pytest.mark.parametrize("nodes", [8, pytest.param(16, marks=pytest.mark.thorough)])
def test_reports_minimal_failures_that_lose_quorum(nodes: int) -> None:
    """The minimal node sets are found even though the tie breaker makes node ids significant."""
    config = ClusterConfig.of(nodes, auto_tie_breaker=LOWEST)
    report = check(config, bounds=Bounds(states=1))
    half = nodes // 2
    cold_start = [(len(nodeids), 1 in nodeids) for nodeids in report.cold_start]
    assert sorted(cold_start) == [(half + 1, False), (half + 1, True)]
    # Quorum is lost if half of the nodes fail, including node 1, or if one more fails and node 1 survives.
    fatal = [(failure.size, 1 in failure.nodeids, failure.alike) for failure in report.fatal_sets]
    assert fatal == [
        (half, True, math.comb(nodes - 1, half - 1)),
        (half + 1, False, math.comb(nodes - 1, half + 1)),
    ]


def test_result_is_undecided_at_search_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With too many uneven node sets to try, the verdict is undecided instead of impossible."""
    monkeypatch.setattr("votequorum_ipc.check.failures._MAX_NODE_SETS", 100)
    nodes = tuple(NodeConfig(at, votes=1 + at % 3) for at in range(1, 10))
    report = check(ClusterConfig((*nodes, NodeConfig(10, votes=9))), bounds=Bounds(faults=1, states=20))
    assert verdict(report, "cold start").outcome is Reachability.UNSETTLED


@pytest.mark.parametrize("options", [{}, {"auto_tie_breaker": LOWEST, "wait_for_all": True}])
def test_admin_commands_can_cause_split_brain(options: dict[str, Any]) -> None:
    report = check(ClusterConfig.of(3, **options), operator=True, bounds=Bounds(faults=1, states=100))
    assert verdict(report, "split brain").outcome is Reachability.HAPPENS


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({"last_man_standing": True, "wait_for_all": True}, "split brain"),
        ({"auto_tie_breaker": LOWEST}, "split brain"),
        ({"auto_tie_breaker": TieBreaker.HIGHEST}, "split brain"),
        ({"wait_for_all": True}, "flapping"),
    ],
)
def test_problems_are_found_in_large_cluster(options: dict[str, Any], name: str) -> None:
    """The checker finds them without exploring any states."""
    config = ClusterConfig.of(40, **options)
    report = check(config, bounds=Bounds(states=10))
    one = verdict(report, name)
    assert (one.outcome, report.effort.states) == (Reachability.HAPPENS, 0)


def test_lms_algorithm_allows_split_brain() -> None:
    """The lms algorithm of corosync-qnetd can vote for two partitions."""
    one = verdict(check(ClusterConfig.of(3, device=DeviceConfig()), device=DeviceKind.LMS), "split brain")
    assert one.outcome is Reachability.HAPPENS


@pytest.mark.parametrize("kind", DeviceKind)
def test_device_may_be_a_string(kind: DeviceKind) -> None:
    config = ClusterConfig.of(2, device=DeviceConfig(votes=1))
    assert check(config, device=kind.value).verdicts == check(config, device=kind).verdicts


def test_unknown_device_is_rejected() -> None:
    with pytest.raises(ValueError, match="carless"):
        check(ClusterConfig.of(2, device=DeviceConfig(votes=1)), device="carless")


def test_unknown_absent_node_is_rejected() -> None:
    with pytest.raises(ValueError, match="no node 99"):
        check(ClusterConfig.of(3), absent=[99])


@pytest.mark.parametrize("window", [0, 1, 99])
def test_short_window_is_rejected(window: int) -> None:
    config = ClusterConfig.of(
        4, last_man_standing=True, auto_tie_breaker=LOWEST, last_man_standing_window=window
    )
    with pytest.raises(ConfigurationError, match="cannot be checked"):
        check(config)


def test_shortest_window_is_checked() -> None:
    config = ClusterConfig.of(4, last_man_standing=True, last_man_standing_window=100)
    assert outcome(config, "split brain") is Reachability.HAPPENS
