"""A verdict says what it rests on: "possible" for a cautious choice, and assumptions in the summary."""

from __future__ import annotations

from itertools import permutations, product

import pytest

from votequorum_ipc.check import Bounds, DeviceKind, Reachability, Report, check
from votequorum_ipc.check._configuration.qdevice_keys import device_kind
from votequorum_ipc.check.search import Search
from votequorum_ipc.cluster import Cluster, ClusterConfig, DeviceConfig, TieBreaker
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .configurations import conf

pytestmark = pytest.mark.sweep

CUSTOM = ("device {", "model: custom", "}")


def qnetd(algorithm: str, *lines: str) -> tuple[str, ...]:
    return ("device {", "model: net", *lines, "net {", "host: q", f"algorithm: {algorithm}", "}", "}")


def check_file(text: str, device: DeviceKind | None = None) -> Report:
    config = parse_corosync_conf(text).cluster
    return check(config, device=device or device_kind(config))


@pytest.mark.parametrize(
    ("text", "name", "reason"),
    [
        (conf(2, "wait_for_all: 1", *CUSTOM), "stuck", "withhold its vote"),
        (conf(2, *qnetd("2nodelms", "votes: 2")), "stuck", "between the reports"),
        pytest.param(
            conf(3, "wait_for_all: 1", *qnetd("lms")),
            "split brain",
            "between the reports",
            marks=pytest.mark.slow,
        ),
    ],
)
def test_cautious_counterexample_is_only_possible(text: str, name: str, reason: str) -> None:
    """It is still a problem for programs, which look at the outcome or the exit code."""
    report = check_file(text)
    (verdict,) = report.verdicts_on(name)
    assert (verdict.answer, verdict.outcome, report.exit_code) == ("possible", Reachability.HAPPENS, 2)
    assert reason in verdict.caveat


def test_second_search_stays_within_bounds(monkeypatch: pytest.MonkeyPatch) -> None:
    """A counterexample with a caveat causes a second search, which gets only the time that is left."""
    searches = []
    run = Search.run

    def recording_run(search: Search) -> Search:
        searches.append(search)
        return run(search)

    monkeypatch.setattr(Search, "run", recording_run)
    check(ClusterConfig.of(2, wait_for_all=True, device=DeviceConfig()), bounds=Bounds(states=100, seconds=4))
    first, second = searches
    assert second.bounds.states == 100
    assert second.bounds.seconds <= max(0, first.bounds.seconds - first.seconds)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("nodes", "tie_breaker"), [(3, TieBreaker.LOWEST), *product([3, 4, 5, 8, 9], [TieBreaker.NONE])]
)
def test_counterexample_uses_usual_message_order(nodes: int, tie_breaker: TieBreaker) -> None:
    """A cluster that is left to corosync's own order of messages goes through the same states."""
    config = ClusterConfig.of(nodes, wait_for_all=True, auto_tie_breaker=tie_breaker)
    for verdict in check(config, bounds=Bounds(faults=2)).bad:
        assert verdict.answer == "happens"
        cluster = Cluster(config)
        cluster.up(*config.nodeids)
        for step in verdict.stories[0]:
            cluster.kill(*step.down)
            cluster.partition(*(side.members for side in step.sides))
            assert {nodeid for nodeid, node in cluster.nodes.items() if node.quorate} == step.quorate


@pytest.mark.parametrize(
    ("text", "device", "assumption"),
    [
        (conf(3), None, ""),
        (conf(2, *qnetd("ffsplit", "votes: 1")), None, ""),
        (conf(2, *qnetd("lms")), None, "corosync-qnetd is reachable from all running nodes or from none"),
        (conf(2, *qnetd("lms")), None, "no node is paused"),
        (conf(2, *qnetd("2nodelms")), None, "assuming that corosync-qnetd is reachable"),
        (conf(2, *CUSTOM), DeviceKind.LMS, "no node is paused"),
        (conf(2, *CUSTOM), None, "votes for the surviving nodes and never votes for two partitions"),
        (conf(2, *CUSTOM), DeviceKind.CARELESS, "votes for the surviving nodes)"),
        (conf(2, *CUSTOM), DeviceKind.FFSPLIT, "votes like corosync-qnetd with ffsplit"),
        (conf(2, *CUSTOM), DeviceKind.NONE, "never votes)"),
        (
            conf(4, "expected_votes: 5", "device {", "model: x", "votes: 1", "}"),
            None,
            "device never votes for",
        ),
        (conf(5, "expected_votes: 6", "device {", "model: x", "votes: 1", "}"), None, ""),
    ],
)
def test_summary_states_its_assumption(text: str, device: DeviceKind | None, assumption: str) -> None:
    summary = check_file(text, device).summary
    assert assumption in summary
    assert ("assuming" in summary) is bool(assumption)


@pytest.mark.thorough
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("nodes", "votes"), [*product([3, 4], [None, 1, 2, 3])])
@pytest.mark.parametrize("expects_device", [False, True])
def test_lms_splits_whenever_any_device_can(nodes: int, votes: int | None, expects_device: bool) -> None:
    """With three or more nodes, real lms has more races than the model. They cannot change the verdict."""
    expected = nodes + votes if votes and expects_device else None
    config = ClusterConfig.of(nodes, device=DeviceConfig(votes=votes), expected_votes=expected)
    outcomes = set()
    for kind in (DeviceKind.LMS, DeviceKind.CARELESS):
        outcomes.add(check(config, device=kind).verdicts_on("split brain")[0].outcome)
    assert len(outcomes) == 1


@pytest.mark.parametrize(
    "config",
    [
        ClusterConfig.of(3, device=DeviceConfig(votes=1)),
        ClusterConfig.of(4, wait_for_all=True),
        ClusterConfig.of(4, expected_votes=2),
        ClusterConfig.of(4, allow_downscale=True),
    ],
)
def test_memory_verdict_claims_only_crash_order(config: ClusterConfig) -> None:
    """In all of these clusters, quorum depends on more than the votes present, but only after a restart."""
    (memory,) = check(config, bounds=Bounds(states=1)).verdicts_on("memory")
    assert memory.text == "in a running cluster, the same node crashes have the same result in any order"
    results: dict[frozenset[int], set[bool]] = {}
    for order in permutations(config.nodeids):
        cluster = Cluster(config)
        cluster.up(*order)
        for nodeid in order[:-1]:
            cluster.kill(nodeid)
            results.setdefault(frozenset(cluster.nodes), set()).add(cluster.nodes[order[-1]].quorate)
    assert all(len(outcomes) == 1 for outcomes in results.values())
