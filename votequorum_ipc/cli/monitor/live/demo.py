"""The simulated cluster behind `monitor --live --demo`, and its scripted failures."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from ....cluster import ClusterConfig, DeviceConfig, NodeConfig
from ....testing import SimulatedClusterProxy, simulated_cluster_in_thread


def scenes(cluster: SimulatedClusterProxy) -> Iterator[str]:
    """Apply one fault or repair per iteration, in an endless loop, and yield its description."""
    while True:
        cluster.kill(4)
        yield "Node delta crashes."
        cluster.kill(3)
        yield "Node gamma also crashes."
        cluster.qdevice(1, False, name="witness")
        yield "The quorum device withholds its vote."
        cluster.qdevice(1, True, name="witness")
        yield "The quorum device casts its vote again."
        cluster.up(3, 4)
        yield "Nodes gamma and delta rejoin the cluster."
        cluster.link(1, 2, 1, connected=False)
        yield "Link 1 to beta goes down."
        cluster.partition({1}, {2, 3, 4})
        yield "The network splits, cutting off alpha and its quorum device from the rest."
        cluster.heal()
        yield "The network recovers."
        cluster.kill(1)
        yield "The corosync daemon on alpha crashes."
        cluster.up(1)
        cluster.qdevice(1, True, name="witness")
        yield "The corosync daemon on alpha restarts."


@contextlib.contextmanager
def demo_cluster() -> Iterator[SimulatedClusterProxy]:
    """Run a four-node cluster with a quorum device. Each node has two links."""
    nodes = []
    for node_id, name in enumerate(["alpha", "beta", "gamma", "delta"], start=1):
        addresses = (f"192.0.2.{node_id}", f"198.51.100.{node_id}")
        nodes.append(NodeConfig(node_id, 1, name, addresses))
    config = ClusterConfig(tuple(nodes), device=DeviceConfig(votes=1))
    with simulated_cluster_in_thread(config=config, keep_time=True) as cluster:
        cluster.qdevice(1, True, name="witness")
        yield cluster
