"""The counterexamples for large clusters are only reported where they apply."""

from __future__ import annotations

import pytest

from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check._verdicts.known_scenarios import try_known_scenarios
from votequorum_ipc.check.properties import BUILT_IN
from votequorum_ipc.check.scenario import MESSAGE_ORDER_NOTE
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, TieBreaker


@pytest.mark.parametrize(
    ("config", "problem", "last_split"),
    [
        (ClusterConfig.of(8, auto_tie_breaker=TieBreaker.HIGHEST), "split brain", [4, 4]),
        (ClusterConfig.of(8, last_man_standing=True), "split brain", [3, 5]),
        (ClusterConfig.of(7, wait_for_all=True), "flapping", [4, 3]),
    ],
    ids=["tie breaker", "last_man_standing", "wait_for_all"],
)
def test_scenario_in_smallest_cluster(config, problem, last_split):
    found = try_known_scenarios(HealthyCluster(config), BUILT_IN, seconds=3600)
    detail, story = found[problem]
    assert story[-1].text.startswith("the network splits")
    assert [len(side.members) for side in story[-1].sides] == last_split
    assert (MESSAGE_ORDER_NOTE in detail) == (problem == "flapping")


def test_no_scenario_with_device():
    """The scenarios don't simulate the device's vote."""
    config = ClusterConfig.of(8, wait_for_all=True, device=DeviceConfig(votes=0))
    assert try_known_scenarios(HealthyCluster(config), BUILT_IN) == {}


def test_no_scenario_with_absent_node():
    config = ClusterConfig.of(9, last_man_standing=True)
    assert try_known_scenarios(HealthyCluster(config, absent=[9]), BUILT_IN) == {}


def test_no_scenario_after_deadline():
    config = ClusterConfig.of(7, wait_for_all=True)
    assert try_known_scenarios(HealthyCluster(config), BUILT_IN, seconds=-1) == {}


def test_first_counterexample_is_kept():
    """The tie breaker's scenario is shorter than that of last_man_standing, which also succeeds."""
    config = ClusterConfig.of(8, auto_tie_breaker=TieBreaker.LOWEST, last_man_standing=True)
    _, story = try_known_scenarios(HealthyCluster(config), BUILT_IN)["split brain"]
    assert len(story) == 3
