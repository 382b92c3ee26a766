"""`votequorum-ipc run` on a node of a real cluster."""

from __future__ import annotations

import pytest

from harness.cluster import Cluster, three_nodes
from harness.config import Config
from tests.conftest import StartCluster
from tests.running.support import Run

WORKS = ["--", "sh", "-c", "echo works; exec sleep 1000"]


def test_command_stops_on_isolation_or_hang(cluster3: Cluster) -> None:
    with Run(cluster3[1].host, *WORKS) as run:
        run.prints("works")
        cluster3.isolate(1)
        run.says("sh stops: no quorum: 1 of 3 votes is present")
        cluster3.heal()
        run.prints("works")
        with cluster3[1].frozen():
            run.says("sh stops: ")
            run.says("waits: ")
        run.prints("works")


def test_command_survives_corosync_restart(start_cluster: StartCluster) -> None:
    # After a clean stop, the other nodes continue immediately. The long token timeout gives corosync plenty
    # of time to restart before the failover period runs out.
    cluster = start_cluster(Config(nodes=three_nodes(), totem={"token": 5000}))
    with Run(cluster[1].host, *WORKS) as run:
        run.prints("works")
        cluster[1].stop()
        run.says("sh continues: quorum is unknown")
        cluster[1].start()
        cluster.wait_agreed()
        run.says("sh continues: this node has quorum")
        run.process.terminate()
        assert run.rest() == ""


@pytest.mark.thorough  # corosync's own timeouts: the others notice after eight seconds
def test_command_survives_peer_loss(start_cluster: StartCluster) -> None:
    cluster = start_cluster(Config(nodes=three_nodes(), totem={}))
    with Run(cluster[1].host, *WORKS) as run:
        run.prints("works")
        for lose in (cluster[3].discard, cluster[3].stop):
            lose()
            cluster.wait_agreed()
            cluster.start()
        run.process.terminate()
        assert run.rest() == ""
