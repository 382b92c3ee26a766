"""Tests that no alert fires on a healthy cluster, for each kind of cluster in the documentation.

We scrape each node of a real cluster once. promtool then evaluates the alert rules as if those metrics had
stayed the same for an hour.
"""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from harness.cluster import Cluster
from harness.config import SLOW_TOTEM, Config, Device, Node
from tests.conftest import StartCluster
from tests.qdevice.support import ALIVE, devices, no, yes
from votequorum_ipc.cli.health import FIGURES, Health, judged
from votequorum_ipc.node.overview import Observer, Overview

from .prometheus import firing_alerts, needs_prometheus

pytestmark = pytest.mark.extended

_PAIR = (Node(1), Node(2))
KINDS = {
    "two nodes": Config(_PAIR, quorum={"two_node": 1}, totem=SLOW_TOTEM),
    "last man standing": Config(
        (*_PAIR, Node(3)), quorum={"last_man_standing": 1, "wait_for_all": 1}, totem=SLOW_TOTEM
    ),
    "a device on standby": Config(_PAIR, device=Device(timeout=60_000), totem=SLOW_TOTEM),
}


@needs_prometheus
@pytest.mark.parametrize("kind", KINDS)
async def test_healthy_cluster_fires_no_alerts(
    kind: str, start_cluster: StartCluster, tmp_path: Path
) -> None:
    config = KINDS[kind]
    cluster = start_cluster(config)
    voting = [*cluster] if config.device else []
    async with devices(*voting, vote=lambda node: yes if node is cluster[1] else no):
        overviews = await _settled(cluster, voting=bool(config.device))
    assert firing_alerts(overviews, tmp_path) == set()
    assert {
        node: _health(overview).line() for node, overview in overviews.items() if _health(overview).state
    } == {}


async def _settled(cluster: Cluster, *, voting: bool) -> dict[int, Overview]:
    """Return each node's overview, once all of its links are known and it has seen every device vote."""
    found = {}
    for node in cluster:
        with node.namespace():
            observer = Observer(seconds=60)
            async with observer:
                overview = await observer.read()
                while not _complete(overview, voting=voting):
                    await trio.sleep(0.1)
                    overview = await observer.read()
        found[node.nodeid] = overview
    return found


def _complete(overview: Overview, *, voting: bool) -> bool:
    if overview.status is None or not all(link.status.connected for link in overview.links or ()):
        return False
    # A device is alive from its first poll on, whether it votes yes or no.
    return not voting or all(ALIVE in member.info.flags for member in overview.status.members)


def _health(overview: Overview) -> Health:
    return judged(overview, FIGURES, {})
