"""Tests how `health` judges an overview. States that are hard to simulate are edited into a real overview."""

from __future__ import annotations

from dataclasses import replace
from unittest import mock

import pytest
from click.testing import CliRunner

from harness.waiting import DEADLINE
from votequorum_ipc.cli.health import FIGURES, Health, HealthState, command, judged
from votequorum_ipc.errors import Access, InvalidParam, Library, NotSupported, Security, TryAgain
from votequorum_ipc.node.explain import LEASE_CONFLICT
from votequorum_ipc.node.overview import Overview, observe_once
from votequorum_ipc.testing import (
    ClusterConfig,
    DeviceConfig,
    NodeConfig,
    simulated_cluster,
    simulated_cluster_in_thread,
)
from votequorum_ipc.types import InfoFlags

FAILURE = Library("connection lost")
LEASE_HINT = "losing its holder interrupts quorum"


async def observe(cluster):
    return await observe_once(cluster.address(1), DEADLINE, with_versions=True)


async def observe_device(votes, name="disk", device_votes=1, **options):
    """Observe a cluster with a node for each of the device's `votes`. None means that it isn't running."""
    async with simulated_cluster(len(votes), device=DeviceConfig(votes=device_votes), **options) as cluster:
        for nodeid, vote in enumerate(votes, 1):
            cluster.qdevice(nodeid, vote, name=name)
        return await observe(cluster)


def with_status(overview, **changes):
    return replace(overview, reported=replace(overview.reported, **changes))


def health_of(overview, **options):
    return judged(overview, FIGURES, {}, **options)


# --- Links and statistics ---


@pytest.mark.parametrize(("retransmits", "state"), [(0, HealthState.OK), (1, HealthState.WARNING)])
def test_delivery_is_tested_after_retransmits(retransmits, state, monkeypatch):
    monkeypatch.setattr("votequorum_ipc.cli.health.is_stalled", mock.AsyncMock(return_value=True))
    with simulated_cluster_in_thread(3) as cluster:
        cluster.set_statistic(1, "stats.srp.mcast_retx", retransmits)
        result = CliRunner().invoke(command, ["--address", cluster.address(1)])
    assert result.exit_code == state
    assert ("the ring delivers no messages" in result.stdout) == bool(retransmits)


@pytest.mark.parametrize("off", ["node3", "3"])
async def test_off_keeps_dead_link_of_member(off):
    nodes = tuple(NodeConfig(n, name=f"node{n}", addresses=(f"10.0.0.{n}", f"10.0.1.{n}")) for n in (1, 2, 3))
    async with simulated_cluster(config=ClusterConfig(nodes)) as cluster:
        cluster.link(1, 3, 1, connected=False)
        health = health_of(await observe(cluster), off=[off])
    assert health.state is HealthState.WARNING
    assert health.sentences[1:] == ["not connected: link 1 to node3"]


async def test_slow_link_between_two_nodes():
    async with simulated_cluster(2) as cluster:
        cluster.link(1, 2, latency=0.2)
        health = judged(await observe(cluster), {}, {"latency": "50"})
    assert health.state is HealthState.CRITICAL
    assert "the highest link latency is 200.0 ms" in health.sentences
    assert " latency=200ms;;50;0" in health.line()


async def test_token_losses_are_counted(cluster):
    cluster.set_statistic(1, "stats.srp.operational_token_lost", 2)
    health = judged(await observe(cluster), {"token_losses": "1"}, {})
    assert health.sentences[1:] == ["the token was lost 2 times"]


async def test_single_node_has_no_link_metrics():
    async with simulated_cluster(1) as cluster:
        overview = replace(await observe(cluster), links=None, errors={"cfg": FAILURE})
    assert list(health_of(overview).figures) == ["votes", "missing", "token_losses", "configuration"]


# --- Unknown values ---


@pytest.mark.parametrize(
    ("error", "unknown"),
    [(FAILURE, ["links_down", "connectivity", "latency"]), (NotSupported("old"), ["links_down", "latency"])],
    ids=["failed", "unsupported"],
)
async def test_unread_links_are_unknown(cluster, error, unknown):
    health = health_of(replace(await observe(cluster), links=None, errors={"cfg": error}))
    assert [name for name, value in health.figures.items() if value is None] == unknown
    assert health.state is HealthState.UNKNOWN
    assert "links_down is unknown" in health.sentences
    assert ("cannot read the links" in health.line()) == (error is FAILURE)


async def test_unread_list_may_hide_peers():
    async with simulated_cluster(1) as cluster:
        overview = with_status(await observe(cluster), configured=())
    figures = health_of(replace(overview, links=None, errors={"cmap": FAILURE})).figures
    for name in ["margin", "missing", "links_down", "configuration"]:
        assert figures[name] is None, name


async def test_votes_reveal_unlisted_peer():
    """corosync 2 needs no node list."""
    async with simulated_cluster(2, two_node=True) as cluster:
        cluster.kill(2)
        figures = health_of(with_status(await observe(cluster), configured=())).figures
    assert (figures["missing"], figures["margin"]) == (None, 0)


async def test_device_is_no_unlisted_peer():
    overview = with_status(await observe_device([False, False]), configured=())
    assert health_of(overview).figures["missing"] == 0


async def test_unknown_votes_are_not_ok(cluster):
    health = health_of(with_status(await observe(cluster), info=None, margin=None, configured=()))
    assert health.state is HealthState.UNKNOWN
    assert health.sentences == ["quorate, but the vote count is unknown", "margin is unknown"]


async def test_warning_survives_unread_versions(cluster):
    overview = replace(await observe(cluster), config_versions=None, errors={"versions": FAILURE})
    assert health_of(with_status(overview, next_node_id=4)).state is HealthState.WARNING


@pytest.mark.parametrize(
    ("down", "error", "critical", "state"),
    [
        pytest.param([], NotSupported("old"), {}, HealthState.OK, id="unsupported"),
        pytest.param([3], FAILURE, {}, HealthState.WARNING, id="warning"),
        pytest.param([3], FAILURE, {"votes": "2:"}, HealthState.WARNING, id="not critical"),
        pytest.param([3], FAILURE, {"token_losses": "0"}, HealthState.UNKNOWN, id="may be critical"),
        pytest.param([2, 3], FAILURE, {"token_losses": "0"}, HealthState.CRITICAL, id="critical"),
    ],
)
async def test_state_without_statistics(cluster, down, error, critical, state):
    cluster.kill(*down)
    overview = replace(await observe(cluster), statistics=None, errors={"stats": error})
    assert judged(overview, FIGURES, critical).state is state


@pytest.mark.parametrize("error", [Access, Security, InvalidParam, TryAgain])
def test_refusing_daemon_is_not_down(error):
    overview = Overview(None, errors={"quorum": error("refused")})
    assert health_of(overview, down=HealthState.CRITICAL).state is HealthState.UNKNOWN


@pytest.mark.parametrize("is_pending", [True, False])
async def test_pending_decision_names_bad_link(cluster, is_pending):
    cluster.link(1, 2, mtu=300)
    overview = with_status(await observe(cluster), being_decided=is_pending)
    line = health_of(replace(overview, errors={"quorum": TryAgain("unknown")})).line()
    assert ("link 0 to node2 carries no data" in line) == is_pending


# --- Loss of quorum ---


async def test_quorum_loss_adds_only_new_facts(pair):
    pair.kill(2)
    health = health_of(await observe(pair), off=["typo"])
    assert health.sentences[1:] == ["not connected: link 0 to node2", "--off: unknown node 'typo'"]


# --- Quorum devices ---


@pytest.mark.parametrize(
    ("votes", "counted"), [([True, False], 2), ([False, False], 0), ([None, True, False], 0)], ids=str
)
async def test_device_votes_on_this_node(votes, counted):
    assert health_of(await observe_device(votes, device_votes=2)).figures["device_votes"] == counted


async def test_standby_node_needs_no_vote():
    assert health_of(await observe_device([False, True])).state is HealthState.OK


@pytest.mark.parametrize(
    ("votes", "options", "has_hint"),
    [
        pytest.param([True, True], {}, True, id="needs the vote"),
        pytest.param([True, True, True, True], {}, False, id="enough nodes"),
        pytest.param([True, False], {}, False, id="standby"),
        pytest.param([True, True], {"wait_for_all": True}, False, id="stronger warning"),
    ],
)
async def test_lease_hint(votes, options, has_hint):
    assert (LEASE_HINT in health_of(await observe_device(votes, **options)).line()) == has_hint


@pytest.mark.parametrize(("votes", "conflicts"), [([True], False), ([True, True], True)], ids=str)
async def test_lease_conflict_with_master_wins(votes, conflicts):
    """A master has quorum although the votes are too few, but a single node has no failover to prevent."""
    overview = await observe_device(votes, wait_for_all=True)
    info = overview.status.info
    info = info._replace(quorum=info.total_votes, flags=info.flags | InfoFlags.QDEVICE_MASTER_WINS)
    assert (LEASE_CONFLICT in health_of(with_status(overview, info=info)).sentences) == conflicts


async def test_no_lease_conflict_without_margin():
    overview = with_status(await observe_device([True, True], wait_for_all=True), margin=None)
    assert health_of(overview).sentences[1:] == ["margin is unknown"]


async def test_ok_state_has_no_device_advice(pair):
    async with await pair.connect(1) as votequorum:
        await votequorum.qdevice_register("Qdevice")
    assert judged(await observe(pair), {}, {}).sentences == ["quorate with 2 of 3 votes"]


# --- Output ---


async def test_zero_margin_is_stated_once(cluster):
    cluster.kill(3)
    health = health_of(await observe(cluster))
    assert health.sentences[:2] == [
        "quorate with 2 of 3 votes",
        "does not survive the loss of node1 or node2",
    ]
    assert health.figures["votes"] == 2


def test_text_cannot_start_perfdata():
    assert Health(HealthState.WARNING, ["missing: a|b"]).line() == "QUORUM WARNING - missing: a/b"


def test_json_has_thresholds_and_error():
    overview = Overview(None, errors={"quorum": FAILURE})
    shape = judged(overview, {"margin": "2:", "votes": ""}, {"margin": "1:"}).as_json()
    assert (shape["warning"], shape["critical"]) == ({"margin": "2:"}, {"margin": "1:"})
    assert "connection lost" in shape["error"]["message"]


def test_disabling_unknown_metric_fails(unused_address):
    result = CliRunner().invoke(command, ["--address", unused_address, "-w", "margins="])
    assert "unknown metric 'margins'" in result.output


def test_help_is_not_ok() -> None:
    assert CliRunner().invoke(command, ["--help"]).exit_code == HealthState.UNKNOWN
