"""Simulated clusters for tests. They use real IPC, but don't need corosync, root or a network.

Under trio, the cluster runs in the test's own event loop:

```python
async with simulated_cluster(nodes=3) as cluster:
    async with cluster.connect(node=1) as vq:
        await vq.trackstart()
        cluster.partition({1}, {2, 3})  # By the time this returns, the events have been sent.
        assert not (await vq.getinfo()).quorate
```

Under asyncio or in synchronous code, it runs in a thread or a child process:

```python
with simulated_cluster_in_thread(nodes=3) as cluster:
    with Votequorum.initialize(address=cluster.address(1)) as vq:
        cluster.partition({1}, {2, 3})
        assert not vq.getinfo().quorate
```

The pytest plugin provides the three `simulated_cluster*` functions as fixtures of the same names. Its
`simulated_corosync` fixture provides a cluster that is already running.
"""

from __future__ import annotations

from ..cluster import ClusterConfig, DeviceConfig, Latency, NodeConfig, configuration
from .cluster import SimulatedCluster, in_place_of_corosync, simulated_cluster
from .proxy import SimulatedClusterProxy, simulated_cluster_in_process, simulated_cluster_in_thread

__all__ = [
    "ClusterConfig",
    "DeviceConfig",
    "Latency",
    "NodeConfig",
    "SimulatedCluster",
    "SimulatedClusterProxy",
    "configuration",
    "in_place_of_corosync",
    "simulated_cluster",
    "simulated_cluster_in_process",
    "simulated_cluster_in_thread",
]
