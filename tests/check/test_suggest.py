"""Tests for `check --suggest`. Suggestions must survive the requested failures, and be ranked best first."""

from __future__ import annotations

import functools
import json
from pathlib import Path

import pytest

from tests.cluster.support import quorate, started
from votequorum_ipc.check._advice.suggest import Goal, Requirement, Suggestion, quorum_section, suggestions
from votequorum_ipc.cluster import QdevicePoll, QdeviceRegister, ServiceKind
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .configurations import conf, run, write

TWO = (1, 2)
FOUR = (1, 2, 3, 4)
SITES = ((1, 2), (3, 4))

REQUIREMENTS = {
    "any of two": Requirement(Goal.ANY_NODE, TWO),
    "any two of three": Requirement(Goal.ANY_2_NODES, (1, 2, 3)),
    "any two of five": Requirement(Goal.ANY_2_NODES, (1, 2, 3, 4, 5)),
    "one of two sites": Requirement(Goal.SITE, FOUR, SITES),
    "one of two uneven sites": Requirement(Goal.SITE, (1, 2, 3), ((1, 2), (3,))),
}


@functools.cache
def found(wanted: Requirement) -> list[Suggestion]:
    """Return the suggestions for a requirement, using a short time limit to keep the tests fast."""
    return suggestions(wanted, seconds=0.1)


def survives(suggestion: Suggestion, lost: tuple[int, ...]) -> bool:
    """Crash the nodes in `lost`, and return whether the simulated cluster is still quorate.

    If there is a quorum device, it votes for all of the remaining nodes.
    """
    cluster = started(suggestion.config)
    for crash in ((), lost):
        cluster.kill(*crash)
        for nodeid, node in cluster.nodes.items() if suggestion.config.device else ():
            conn = cluster.connect(nodeid, ServiceKind.VOTEQUORUM)
            cluster.request(conn, QdeviceRegister("net"))
            cluster.request(conn, QdevicePoll("net", True, node.ring_id))
    return bool(quorate(cluster))


@pytest.mark.parametrize("name", REQUIREMENTS)
def test_suggested_configs_survive_failures(name: str) -> None:
    listed = found(REQUIREMENTS[name])
    assert listed
    for suggestion in listed:
        for lost in REQUIREMENTS[name].losses:
            assert survives(suggestion, lost), (suggestion.name, lost)


def test_configs_that_need_fencing_are_listed_last() -> None:
    names = [suggestion.name for suggestion in suggestions(REQUIREMENTS["any of two"], seconds=30)]
    assert names == ["quorum device, ffsplit", "votes alone, 1 more node", "two_node"]


def test_cheapest_suggestion_ranks_first() -> None:
    assert found(Requirement(Goal.ANY_NODE, (1, 2, 3)))[0].name == "votes alone"


def test_two_equal_sites_need_third_site() -> None:
    assert {suggestion.name for suggestion in found(REQUIREMENTS["one of two sites"])} == {
        "quorum device, ffsplit",
        "quorum device, lms",
        "votes alone, 1 more node",
    }


def test_effect_of_device_outage_is_explained() -> None:
    """The costs state how many node failures the cluster survives while the device is down."""
    device = next(
        one for one in found(REQUIREMENTS["one of two sites"]) if one.name == "quorum device, ffsplit"
    )
    assert device.without_device == 1
    assert "while the device is down, the cluster can survive one node failure" in device.costs


def test_adding_nodes_is_suggested_as_last_resort() -> None:
    (suggestion,) = found(Requirement(Goal.ANY_2_NODES, TWO))
    assert suggestion.nodeids_to_add == (3, 4, 5)


def test_suggestions_require_at_least_two_nodes() -> None:
    with pytest.raises(ValueError, match="at least two nodes"):
        Requirement(Goal.ANY_NODE, (1,))


@pytest.mark.parametrize("name", REQUIREMENTS)
def test_suggested_config_can_be_parsed_back(name: str) -> None:
    for suggestion in found(REQUIREMENTS[name]):
        nodes = conf(len(suggestion.config.nodes)).partition("quorum {")[0]
        parsed = parse_corosync_conf(nodes + quorum_section(suggestion))
        assert parsed.warnings == ()
        assert (parsed.cluster.device, parsed.cluster.two_node) == (
            suggestion.config.device,
            suggestion.config.two_node,
        )
        assert parsed.keys.get("quorum.device.net.algorithm") == suggestion.device


@pytest.mark.parametrize(
    "sites",
    [((1, 2),), ((1, 2), (2, 3, 4)), ((1, 2), (3,)), ((1, 2), (3, 4, 5))],
    ids=["one", "overlapping", "incomplete", "unknown node"],
)
def test_invalid_sites_are_rejected(sites: tuple[tuple[int, ...], ...]) -> None:
    with pytest.raises(ValueError, match="site"):
        Requirement(Goal.SITE, FOUR, sites)


def test_cli_prints_suggestions_for_config_file(tmp_path: Path) -> None:
    result = run("--suggest", "any-node", "--seconds", "0.1", write(tmp_path, conf(2)))
    assert "Goal: a cluster of 2 nodes that survives the loss of any one node" in result.stdout
    assert "1. quorum device, ffsplit\n   - needs a machine for corosync-qnetd" in result.stdout
    assert "     quorum {\n         provider: corosync_votequorum\n" in result.stdout


def test_json_suggestion_lists_nodes_to_add() -> None:
    result = run("--suggest", "site", "--site", "1", "--site", "2", "--seconds", "0.1", "--json")
    shown = json.loads(result.stdout)
    assert (shown["wish"], shown["sites"]) == ("site", [[1], [2]])
    more = next(one for one in shown["suggestions"] if one["name"] == "votes alone, 1 more node")
    assert more["nodes_to_add"] == [3]
    assert {one["name"] for one in more["verdicts"]} >= {"split brain", "stuck"}


@pytest.mark.parametrize(
    "arguments",
    [
        ["--suggest", "any-node"],
        ["--suggest", "site", "--nodes", "4"],
        ["--suggest", "site", "--site", "1,x", "--site", "2"],
        ["--suggest", "site", "--nodes", "3", "--site", "1", "--site", "2"],
        ["--suggest", "any-node", "--running"],
        ["--suggest", "any-node", "--nodes", "3", "--html", "page.html"],
        ["--nodes", "4"],
    ],
)
def test_invalid_options_are_usage_errors(arguments: list[str]) -> None:
    assert run(*arguments).exit_code == 64
