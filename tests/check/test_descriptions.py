"""The description of an option agrees with the verdicts for the same configuration."""

from __future__ import annotations

from typing import Any

import pytest

from votequorum_ipc.check import Bounds, check
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig, TieBreaker

pytestmark = pytest.mark.sweep

ONE_FAULT = Bounds(faults=1)


@pytest.mark.parametrize("votes", [(1, 1), (1, 1, 1), (2, 1, 1), (1, 1, 0)], ids=str)
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"expected_votes": 1},
        {"expected_votes": 2},
        {"expected_votes": 9},
        {"expected_votes": 1, "expected_votes_tracking": True},
        {"device": DeviceConfig(votes=1)},
        {"device": DeviceConfig(votes=1), "expected_votes": 4},
    ],
)
def test_wait_for_all_matches_cold_start(votes: tuple[int, ...], options: dict[str, Any]) -> None:
    nodes = tuple(NodeConfig(nodeid, votes=count) for nodeid, count in enumerate(votes, 1))
    report = check(ClusterConfig(nodes, wait_for_all=True, **options), bounds=ONE_FAULT)
    [rule] = [rule for rule in report.in_words if rule.startswith("wait_for_all")]
    sizes = {len(nodeids) for nodeids in report.cold_start}
    assert ("until all nodes have been up" in rule) is (sizes == {len(nodes)})
    assert ("before all nodes are up" in rule) is any(size < len(nodes) for size in sizes)


@pytest.mark.parametrize("two_node", [False, True])
def test_last_node_matches_failures(two_node: bool) -> None:
    report = check(ClusterConfig.of(2, last_man_standing=True, two_node=two_node), bounds=ONE_FAULT)
    assert ("cannot stay quorate on its own" in " ".join(report.in_words)) is report.failures[0].is_fatal


def test_disabled_last_man_standing() -> None:
    nodes = (NodeConfig(1, votes=2), NodeConfig(2), NodeConfig(3))
    report = check(ClusterConfig(nodes, last_man_standing=True), bounds=ONE_FAULT)
    assert "expected_votes is lowered" not in " ".join(report.in_words)


def test_disabled_two_node() -> None:
    config = ClusterConfig.of(2, two_node=True, wait_for_all=False, auto_tie_breaker=TieBreaker.LOWEST)
    report = check(config, bounds=ONE_FAULT)
    assert (2,) not in report.cold_start
    assert "starts alone is quorate" not in " ".join(report.in_words)
