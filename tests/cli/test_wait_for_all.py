"""Tests what the commands say about wait_for_all in a cluster with a quorum device."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.check.configurations import conf, run, write
from votequorum_ipc.check._verdicts.caveats import conflicts_with_lease
from votequorum_ipc.cli.health import FIGURES, judged
from votequorum_ipc.node.overview import observe_once
from votequorum_ipc.testing import ClusterConfig, DeviceConfig, NodeConfig, simulated_cluster

from .command import run_cli

pytestmark = pytest.mark.sweep

CONFLICT = "uses a lease, wait_for_all prevents a failover"
WAIT = "wait_for_all: 1"
OWN_DEVICE = ("device {", "model: votequorum-ipc", "}")
QNETD = ("device {", "model: net", "votes: 1", "net {", "host: q", "}", "}")


async def health(cluster):
    return judged(await observe_once(cluster.address(1), 60, with_versions=True), FIGURES, {})


async def survives_takeover(config, holder):
    """Crash the holder, and let the device vote for the survivors only after a pause, as a lease does."""
    survivors = [nodeid for nodeid in config.nodeids if nodeid != holder]
    async with simulated_cluster(config=config) as cluster:
        for nodeid in config.nodeids:
            cluster.qdevice(nodeid, True)
        assert cluster.has_quorum(holder)
        for nodeid in survivors:
            cluster.qdevice(nodeid, False)
        cluster.kill(holder)
        for nodeid in survivors:
            cluster.qdevice(nodeid, True)
        return cluster.has_quorum(survivors[0])


@pytest.mark.parametrize(
    ("node_votes", "device_votes"),
    [
        *[([1] * nodes, votes) for nodes in range(2, 7) for votes in range(1, nodes)],
        ([5, 1, 1], 1),
        ([3, 1, 1], 2),
        ([2, 2, 1], 1),
        ([2, 1], 1),
        ([3, 1], 1),
    ],
    ids=str,
)
async def test_lease_warning_matches_failover(node_votes, device_votes):
    nodes = tuple(NodeConfig(nodeid, votes=votes) for nodeid, votes in enumerate(node_votes, 1))
    plain = ClusterConfig(nodes, device=DeviceConfig(votes=device_votes))
    waiting = replace(plain, wait_for_all=True)
    is_harmful = False
    for holder in plain.nodeids:
        is_harmful |= await survives_takeover(plain, holder) and not await survives_takeover(waiting, holder)

    states = set()
    for config, should_warn in [(plain, False), (waiting, is_harmful)]:
        async with simulated_cluster(config=config) as cluster:
            for nodeid in config.nodeids:
                cluster.qdevice(nodeid, name="disk")
            result = await health(cluster)
        assert (CONFLICT in result.line()) == should_warn
        assert conflicts_with_lease(config, None) == should_warn
        states.add(result.state)
    assert len(states) == 1


async def test_no_lease_warning_for_qnetd():
    async with simulated_cluster(2, wait_for_all=True, device=DeviceConfig()) as cluster:
        cluster.qdevice(1, name="Qdevice")
        assert CONFLICT not in (await health(cluster)).line()


@pytest.mark.parametrize(
    ("text", "warns"),
    [
        pytest.param(conf(2, WAIT, *OWN_DEVICE), True, id="own device"),
        pytest.param(conf(2, *OWN_DEVICE), False, id="no wait"),
        pytest.param(conf(2, WAIT, *QNETD), False, id="qnetd"),
        pytest.param(conf(2, WAIT), False, id="no device"),
    ],
)
def test_check_warns_about_lease(tmp_path, text, warns):
    old = tmp_path / "old.conf"
    old.write_text(conf(2, WAIT))
    new = write(tmp_path, text)
    assert (CONFLICT in run("--no-remedies", new).stdout) == warns
    assert (CONFLICT in run("--from", str(old), new).stdout) == warns


@pytest.mark.parametrize("device_on", [None, 1, 2])
async def test_cancel_hint_needs_no_device(device_on):
    """A rescue sets the device's votes to 0, but a device may still track `quorum.`."""
    async with simulated_cluster(3, wait_for_all=True, device=DeviceConfig(votes=0)) as cluster:
        cluster.kill(1, 2, 3)
        cluster.up(1, 2)
        if device_on is not None:
            cluster.qdevice(device_on, name="disk")
        line = (await health(cluster)).line()
    assert ("cancel_wait_for_all" in line) == (device_on is None)
    assert ("restoring-quorum.md" in line) == (device_on is not None)


def test_cmap_track_refuses_quorum_prefix(threaded_cluster):
    result = run_cli(
        "cmap", "track", "--prefix", "totem.", "quorum.", "--address", threaded_cluster.address(1)
    )
    assert result.returncode == 1
    assert "can crash corosync" in result.stderr
