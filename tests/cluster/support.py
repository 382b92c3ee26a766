"""Helpers for tests of the model: start a cluster, query a node, list the quorate nodes."""

from __future__ import annotations

from typing import Any

from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    Conn,
    GetInfo,
    Output,
    Outputs,
    QdeviceMasterWins,
    QdevicePoll,
    QdeviceRegister,
    Request,
    Response,
    ServiceKind,
    TrackStart,
)
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.types import NodeInfo, TrackFlags

DEVICE = "net"


def started(config: ClusterConfig) -> Cluster:
    """Create a cluster and start all of its nodes."""
    cluster = Cluster(config)
    cluster.up(*config.nodeids)
    return cluster


def cluster_of(nodes: int, **options: Any) -> Cluster:
    """Start a cluster in which each node has one vote."""
    return started(ClusterConfig.of(nodes, **options))


def quorate(cluster: Cluster) -> set[int]:
    """Return the ids of the quorate nodes."""
    return {nodeid for nodeid, node in cluster.nodes.items() if node.quorate}


def send_request(cluster: Cluster, nodeid: int, request: Request) -> Response:
    """Send a request on a new votequorum connection, and return the response."""
    conn = cluster.connect(nodeid, ServiceKind.VOTEQUORUM)
    response = response_to(cluster.request(conn, request), conn)
    cluster.disconnect(conn)
    return response


def response_to(outputs: Outputs, conn: Conn) -> Response:
    """Return the response that was sent to `conn`. There must be exactly one."""
    (response,) = [output for output in sent_to(conn, outputs) if isinstance(output, Response)]
    return response


def error(cluster: Cluster, nodeid: int, request: Request) -> CsErrorCode:
    """Send a request on a new votequorum connection, and return the error code."""
    return send_request(cluster, nodeid, request).error


def info(cluster: Cluster, nodeid: int, of: int = 0) -> NodeInfo:
    """Call getinfo on a node and return the result."""
    value = send_request(cluster, nodeid, GetInfo(of)).value
    assert isinstance(value, NodeInfo)
    return value


def tracker(
    cluster: Cluster,
    nodeid: int,
    service: ServiceKind = ServiceKind.VOTEQUORUM,
    *,
    context: int = 0,
    flags: TrackFlags = TrackFlags.CHANGES_ONLY,
) -> Conn:
    """Connect to a node and start tracking changes."""
    conn = cluster.connect(nodeid, service)
    cluster.request(conn, TrackStart(flags, context))
    return conn


def sent_to(conn: Conn, outputs: Outputs) -> list[Output]:
    """Return the responses and events that were sent to `conn`, in order."""
    return [output for to, output in outputs if to == conn]


def register(cluster: Cluster, nodeid: int, name: str = DEVICE) -> Conn:
    """Register a quorum device on a node, without polling it."""
    conn = cluster.connect(nodeid, ServiceKind.VOTEQUORUM)
    cluster.request(conn, QdeviceRegister(name))
    return conn


def poll(cluster: Cluster, conn: Conn, *, vote: bool = True) -> Outputs:
    """Poll a node's device with the current ring id."""
    return cluster.request(conn, QdevicePoll(DEVICE, vote, cluster.node(conn.nodeid).ring_id))


def live_device(cluster: Cluster, nodeid: int) -> Conn:
    """Register a quorum device on a node and cast its vote."""
    conn = register(cluster, nodeid)
    poll(cluster, conn)
    return conn


def master_wins(cluster: Cluster, conn: Conn, *, allow: bool = True) -> Outputs:
    """Enable or disable master_wins for a device."""
    return cluster.request(conn, QdeviceMasterWins(DEVICE, allow))
