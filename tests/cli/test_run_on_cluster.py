"""`votequorum-ipc run` on a node of a real cluster."""

from __future__ import annotations

import pytest

from harness.cluster import Cluster, three_nodes
from harness.config import Config
from tests.conftest import StartCluster
from tests.running.support import Run

pytestmark = pytest.mark.extended

WORKS = ["--", "sh", "-c", "echo works; exec sleep 1000"]


def test_child_is_stopped_if_node_is_isolated_or_frozen(cluster3: Cluster) -> None:
    with Run(cluster3[1].host, *WORKS) as run:
        run.expect_stdout("works")
        cluster3.isolate(1)
        run.wait_for_log("sh stops: no quorum: 1 of 3 votes is present")
        cluster3.heal()
        run.expect_stdout("works")
        with cluster3[1].frozen():
            run.wait_for_log("sh stops: ")
            run.wait_for_log("waits: ")
        run.expect_stdout("works")


def test_corosync_restart_does_not_stop_command(start_cluster: StartCluster) -> None:
    # After a clean stop, the other nodes continue immediately. The long token timeout gives corosync plenty
    # of time to restart before the failover period runs out.
    cluster = start_cluster(Config(nodes=three_nodes(), totem={"token": 5000}))
    with Run(cluster[1].host, *WORKS) as run:
        run.expect_stdout("works")
        cluster[1].stop()
        run.wait_for_log("sh continues: quorum is unknown")
        cluster[1].start()
        cluster.wait_agreed()
        run.wait_for_log("sh continues: this node has quorum")
        run.process.terminate()
        assert run.remaining_stdout() == ""


@pytest.mark.thorough  # corosync's own timeouts: the others notice after eight seconds
def test_losing_one_peer_does_not_stop_command(start_cluster: StartCluster) -> None:
    cluster = start_cluster(Config(nodes=three_nodes(), totem={}))
    with Run(cluster[1].host, *WORKS) as run:
        run.expect_stdout("works")
        for lose in (cluster[3].discard, cluster[3].stop):
            lose()
            cluster.wait_agreed()
            cluster.start()
        run.process.terminate()
        assert run.remaining_stdout() == ""
