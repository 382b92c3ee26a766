"""Test the availability estimate against formulas that are simple enough to verify by hand."""

from __future__ import annotations

import json
from itertools import product
from math import comb, prod
from pathlib import Path

import click
import pytest

from tests.cluster.support import quorate, started
from votequorum_ipc.check import DeviceKind
from votequorum_ipc.check._advice.availability import Estimate, FailureProbabilities, unavailability
from votequorum_ipc.cli.check.options import combine_probabilities, parse_down
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig, TieBreaker

from .configurations import conf, run, write

DOWN = 0.1


def availability(config, probabilities, **options):
    return Estimate(config, probabilities, **options).availability


def at_most(down: int, of: int) -> float:
    """Return the probability that no more than `down` nodes are down, in a cluster of size `of`."""
    return sum(comb(of, count) * DOWN**count * (1 - DOWN) ** (of - count) for count in range(down + 1))


@pytest.mark.parametrize("nodes", [1, 2, 3, 4, 5, 15])
def test_default_config_needs_a_majority_of_nodes(nodes: int) -> None:
    found = availability(ClusterConfig.of(nodes), FailureProbabilities(node=DOWN))
    assert found.probability == pytest.approx(at_most((nodes - 1) // 2, nodes))
    assert found.error == 0


@pytest.mark.parametrize("sites", [(), ((1,), (2, 3))])
@pytest.mark.parametrize(("waits", "expected"), [(False, (1 - DOWN) ** 2), (True, 0)])
def test_absent_node_never_votes(sites, waits: bool, expected: float) -> None:
    config = ClusterConfig.of(3, wait_for_all=waits)
    found = availability(config, FailureProbabilities(node=DOWN), sites=sites, absent=[3])
    assert found.probability == pytest.approx(expected)


def test_quorum_device_counts_as_a_third_node() -> None:
    config = ClusterConfig.of(2, device=DeviceConfig(votes=1))
    found = availability(config, FailureProbabilities(node=DOWN, device=DOWN), device=DeviceKind.FFSPLIT)
    assert found.probability == pytest.approx(at_most(1, 3))


def test_tie_breaker_improves_availability() -> None:
    found = availability(
        ClusterConfig.of(4, auto_tie_breaker=TieBreaker.LOWEST), FailureProbabilities(node=DOWN)
    )
    two_down = 3 * DOWN**2 * (1 - DOWN) ** 2
    assert found.probability == pytest.approx(at_most(1, 4) + two_down)


def model_probability(config: ClusterConfig, down: dict[int, float]) -> float:
    """Compute the probability of quorum by simulating every possible combination of crashes."""
    total = 0.0
    for up in product((False, True), repeat=len(config.nodes)):
        lost = [nodeid for nodeid, is_up in zip(config.nodeids, up, strict=True) if not is_up]
        cluster = started(config)
        cluster.kill(*lost)
        chance = prod(down[nodeid] if nodeid in lost else 1 - down[nodeid] for nodeid in config.nodeids)
        total += chance * bool(quorate(cluster))
    return total


def test_failure_probability_can_be_set_per_node() -> None:
    nodes = tuple(NodeConfig(nodeid, votes=votes) for nodeid, votes in ((1, 1), (2, 1), (3, 2), (4, 2)))
    config = ClusterConfig(nodes, auto_tie_breaker=TieBreaker.HIGHEST)
    found = availability(config, FailureProbabilities(node=DOWN, nodes={2: 0.3, 4: 0.2}))
    assert found.probability == pytest.approx(model_probability(config, {1: DOWN, 2: 0.3, 3: DOWN, 4: 0.2}))


def test_nodes_fail_together_with_their_site() -> None:
    found = availability(ClusterConfig.of(3), FailureProbabilities(site=DOWN), sites=[(1, 2), (3,)])
    assert found.probability == pytest.approx(1 - DOWN)


def test_link_failure_can_cause_split_brain() -> None:
    found = availability(ClusterConfig.of(2, two_node=True), FailureProbabilities(link=DOWN))
    assert found.split_brain == pytest.approx(1 - (1 - DOWN) ** 2)
    assert found.probability == pytest.approx((1 - DOWN) ** 2)


def test_isolated_node_counts_as_down() -> None:
    cut = availability(ClusterConfig.of(5), FailureProbabilities(link=DOWN))
    assert cut.probability == pytest.approx(at_most(2, 5))
    assert cut.split_brain == 0


def test_isolated_majority_site_keeps_quorum() -> None:
    found = availability(ClusterConfig.of(3), FailureProbabilities(links={1: 0.5}), sites=[(1, 2), (3,)])
    assert found.probability == pytest.approx(1)


def test_per_node_probability_overrides_default() -> None:
    """Only the default probability of a node failure varies along the curve."""
    estimate = Estimate(ClusterConfig.of(3), FailureProbabilities(node=0.5, nodes={3: 1.0}))
    assert estimate.at_node_probability(DOWN).probability == pytest.approx((1 - DOWN) ** 2)


def test_unavailability_from_mtbf_and_mttr() -> None:
    assert unavailability(96, 4) == pytest.approx(0.04)


def test_sampled_result_has_an_error_estimate(monkeypatch: pytest.MonkeyPatch) -> None:
    """The estimate falls back to sampling when there are too many situations to enumerate."""
    config, chances = ClusterConfig.of(5), FailureProbabilities(node=0.4, link=0.1)
    exact = availability(config, chances)
    monkeypatch.setattr("votequorum_ipc.check._advice.availability._MAX_SITUATIONS", 10)
    found = availability(config, chances)
    assert (exact.error, found.error > 0) == (0, True)
    assert abs(found.probability - exact.probability) < 5 * found.error


def test_node_without_a_site_raises_value_error() -> None:
    with pytest.raises(ValueError, match="one site"):
        availability(ClusterConfig.of(3), FailureProbabilities(), sites=[(1, 2)])


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (["0.01"], FailureProbabilities(node=0.01, device=0.01)),
        (["0.01", "device=0.002"], FailureProbabilities(node=0.01, device=0.002)),
        (
            ["node3=99h/1h", "link=0.5", "site=1d/1d"],
            FailureProbabilities(nodes={3: 0.01}, link=0.5, site=0.5),
        ),
    ],
)
def test_failure_probabilities_are_parsed(text: list[str], expected: FailureProbabilities) -> None:
    """The strings are values of the `--down` option."""
    assert combine_probabilities(map(parse_down, text)) == expected


@pytest.mark.parametrize("text", ["2", "-1", "node=", "device2=0.1", "rack=0.1", "1h/", "0h/0h", "x"])
def test_invalid_probability_is_rejected(text: str) -> None:
    with pytest.raises(click.BadParameter, match=r"0\.01"):
        parse_down(text)


@pytest.mark.parametrize("arguments", [["--down", "site=0.1"], ["--down", "node7=0.1"], ["--site", "1,2,3"]])
def test_unknown_component_is_usage_error(arguments: list[str], tmp_path: Path) -> None:
    assert run("--no-remedies", *arguments, write(tmp_path, conf(3))).exit_code == 64


def test_cli_prints_quorum_probability(tmp_path: Path) -> None:
    file = write(tmp_path, conf(3))
    text = run("--no-remedies", "--down", "0.01", file).stdout
    assert "quorum with probability 0.999702, 3.5 nines, 157 minutes of downtime per year" in text
    (report,) = json.loads(run("--no-remedies", "--json", "--down", "0.01", file).stdout)
    assert report["availability"]["probability"] == pytest.approx(0.999702)


def test_nines_and_yearly_downtime_are_computed() -> None:
    found = availability(ClusterConfig.of(1), FailureProbabilities(node=0.001))
    assert found.nines == pytest.approx(3)
    assert found.minutes_a_year == pytest.approx(525.96)
