"""Work out which nodes need a certificate for corosync-qnetd after a change of corosync.conf.

By default, corosync-qnetd only accepts a TLS client whose certificate has the cluster's name and is signed by
its own certificate authority. All nodes share one certificate, so their ids and addresses don't matter.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ...cluster import ClusterConfig, NodeConfig
from ..descriptions import name_nodes
from ..qdevice_keys import tls_host
from ..settings import canonical_address


def certificate_warnings(old: ClusterConfig, new: ClusterConfig, kept: Iterable[NodeConfig]) -> Iterator[str]:
    """Yield a warning if a node may lack its certificate. `kept` has the new entries of the old machines."""
    host = tls_host(new)
    if not host or not new.cluster_name:
        return
    is_same_server = canonical_address(tls_host(old) or "") == canonical_address(host)
    nodeids = set(new.nodeids)
    if is_same_server and old.cluster_name == new.cluster_name:
        nodeids -= {node.nodeid for node in kept}
    if nodeids:
        yield (
            f"before you start corosync-qdevice on {name_nodes(sorted(nodeids))}, make sure that it has a "
            f"TLS certificate for cluster '{new.cluster_name}' from the corosync-qnetd at {host}, or it "
            "won't vote; see corosync-qdevice-net-certutil(8)"
        )
