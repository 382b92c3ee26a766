"""Test that the search doesn't miss a custom property."""

from __future__ import annotations

import pytest

from votequorum_ipc.check import Bounds, Property, Situation, check
from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check.search import Search
from votequorum_ipc.check.successors import Successors
from votequorum_ipc.cluster import ClusterConfig


def are_down(*nodeids: int) -> Property:
    return Property("down", "", lambda situation: "down" if situation.down == nodeids else None)


def recorder(seen: set[object]) -> Property:
    def look(*situations: Situation) -> None:
        seen.add(tuple(tuple((side.members, side.quorate) for side in one.partitions) for one in situations))

    return Property("recorder", "", look, look)


def test_reduction_hides_no_situation() -> None:
    reduced: set[object] = set()
    unreduced: set[object] = set()
    config = ClusterConfig.of(3)
    assert check(config, properties=[recorder(reduced)]).exit_code == 0
    Search(Successors(HealthyCluster(config), reduce=False), [recorder(unreduced)], Bounds()).run()
    assert reduced == unreduced


@pytest.mark.sweep
@pytest.mark.parametrize("nodes", [3, 6])
def test_property_may_name_a_node(nodes: int) -> None:
    [verdict] = check(ClusterConfig.of(nodes), properties=[are_down(2)], bounds=Bounds(faults=1)).bad
    assert verdict.stories[0][-1].down == (2,)


@pytest.mark.sweep
@pytest.mark.parametrize(("nodeid", "exit_code"), [(2, 3), (7, 3), (1, 2), (9, 0)])
def test_named_node_in_large_cluster(nodeid: int, exit_code: int) -> None:
    def crashes(before: Situation, after: Situation) -> str | None:
        return "crashed" if not before.down and after.down == (nodeid,) else None

    prop = Property("crash", "", lambda _: None, crashes)
    assert check(ClusterConfig.of(7), properties=[prop], bounds=Bounds(faults=1)).exit_code == exit_code


@pytest.mark.extended
@pytest.mark.parametrize(("members", "exit_code"), [((2, 5), 3), ((1, 3, 6), 3), ((2, 9), 0)])
def test_named_site_in_seven_nodes(members: tuple[int, ...], exit_code: int) -> None:
    def is_isolated(situation: Situation) -> str | None:
        return "isolated" if any(side.members == members for side in situation.partitions) else None

    prop = Property("site", "", is_isolated)
    assert check(ClusterConfig.of(7), properties=[prop], bounds=Bounds(faults=1)).exit_code == exit_code


def test_property_sees_rules_in_effect():
    """`two_node` implies `wait_for_all`."""
    seen = set()

    def look(situation):
        rules = situation.rules
        seen.add((rules.two_node, rules.wait_for_all, rules.auto_tie_breaker, rules.device_votes))

    check(ClusterConfig.of(2, two_node=True), properties=[Property("rules", "", look)])
    assert seen == {(True, True, False, 0)}


def test_properties_may_share_a_name() -> None:
    report = check(ClusterConfig.of(3), properties=[are_down(1), are_down(9)])
    assert [verdict.answer for verdict in report.verdicts_on("down")] == ["happens", "cannot happen"]


def test_predicate_gives_a_text() -> None:
    [verdict] = check(ClusterConfig.of(3), properties=[Property("always", "", lambda _: True)]).bad
    assert verdict.text == "True"
