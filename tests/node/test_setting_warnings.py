"""Tests the warnings about settings that `health` and the exporter report."""

import pytest

from tests.cli.command import run_cli
from tests.cli.exporter.scraping import parsed, value
from votequorum_ipc.node._config.setting_warnings import setting_warnings
from votequorum_ipc.node.overview import observe_once
from votequorum_ipc.qdevice import QuorumDevice
from votequorum_ipc.testing import DeviceConfig, simulated_cluster, simulated_cluster_in_thread

DEVICE = {"quorum.device.model": "net"}


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ({}, []),
        ({"quorum.two_node": 1}, []),
        ({**DEVICE, "quorum.two_node": 0}, []),
        ({**DEVICE, "quorum.two_node": 1}, ["device_conflict"]),
        ({**DEVICE, "quorum.last_man_standing": 1}, ["device_conflict"]),
        ({"quorum.expected_votes": 4}, []),
        ({"quorum.expected_votes": 3}, ["expected_votes_too_low"]),
        ({"quorum.expected_votes": 3, "quorum.allow_downscale": 1}, []),
    ],
)
async def test_warnings_on_four_nodes(keys, expected):
    async with simulated_cluster(4) as cluster:
        overview = await observe_once(cluster.address(1), 60, with_versions=True)
    assert not any(overview.setting_warnings.values())
    warnings = setting_warnings(keys, overview.status.info)
    assert [name for name, message in warnings.items() if message] == expected


def test_health_and_exporter_warn():
    with simulated_cluster_in_thread(3, expected_votes=1) as cluster:
        health = run_cli("health", "--address", cluster.address(1))
        scrape = parsed(run_cli("exporter", "--once", "--address", cluster.address(1)).stdout)
    assert health.returncode == 1
    assert "expected_votes is 1, but there are 3 votes" in health.stdout
    assert value(scrape, "configuration_warning", warning="expected_votes_too_low") == 1


@pytest.mark.sweep
@pytest.mark.parametrize(
    ("nodes", "votes", "options", "device_options", "warns"),
    [
        (5, 2, {}, {}, True),
        (5, 2, {"expected_votes": 7}, {}, False),
        (5, 2, {"expected_votes": 7, "expected_votes_tracking": True}, {}, True),
        (5, 2, {}, {"name": "Qdevice"}, False),
        (5, 2, {}, {"master_wins": True}, False),
        (5, None, {}, {}, False),
        (3, 1, {}, {}, False),
        (2, 1, {}, {}, False),
    ],
)
async def test_withheld_vote(nodes, votes, options, device_options, warns):
    """The device denies its vote to two of five nodes, although the margin counts on that vote."""
    async with (
        simulated_cluster(nodes, device=DeviceConfig(votes=votes), **options) as cluster,
        QuorumDevice(**{"name": "disk", **device_options}, address=cluster.address(1)) as device,
    ):
        await device.cast(True)
        overview = await observe_once(cluster.address(1), 60, with_versions=True)
    warning = overview.setting_warnings["expected_votes_too_low"]
    assert bool(warning) == warns
    assert ("set expected_votes: 7" in warning) == warns
