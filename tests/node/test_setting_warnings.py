"""Tests the warnings about settings that `health` and the exporter report."""

import pytest

from tests.cli.command import run_cli
from tests.exporter.scraping import parsed, value
from votequorum_ipc.node._config.setting_warnings import setting_warnings
from votequorum_ipc.node.overview import observe_once
from votequorum_ipc.testing import simulated_cluster, simulated_cluster_in_thread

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
