"""Tests for `cluster_status`. The tests of the `status` command cover most of its results."""

from harness.daemon import Daemon
from votequorum_ipc import ClusterStatus, cluster_status


async def test_status_of_a_one_node_cluster_is_correct(daemon: Daemon) -> None:
    cluster = await cluster_status()
    assert isinstance(cluster, ClusterStatus)
    assert (cluster.node_id, cluster.quorate, cluster.provider) == (1, True, "corosync_votequorum")
    (member,) = cluster.members
    assert (member.name, member.local, member.info) == ("node1", True, cluster.info)
    assert cluster.device is None
