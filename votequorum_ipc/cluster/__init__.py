"""A pure model of votequorum in a cluster. It does no I/O, uses virtual time, and is deterministic.

    cluster = Cluster(ClusterConfig.of(3))
    cluster.up(1, 2, 3)
    conn = cluster.connect(1, ServiceKind.VOTEQUORUM)
    cluster.request(conn, TrackStart(TrackFlags.CHANGES, context=7))
    cluster.partition({1}, {2, 3})  # -> [(conn, NodelistNotification(...)), (conn, QuorumNotification(...))]

The model follows corosync 3.1.7. The main modules are:

- `config` defines the options, and `corosync_conf` reads them from a file.
- `rules` interprets the options the way votequorum does.
- `cluster` joins nodes into rings, and `membership` delivers the multicasts within a ring.
- `detection` decides when the nodes notice a failure, and `links` when they reach each other again.
- `node` models one corosync process, and `votes` calculates its quorum.
- `multicasts`, `requests`, `vsf_quorum` and `groups` handle messages from other nodes and from clients.

The model reproduces these quirks of corosync:

- A node whose id exceeds all known ids is listed before the last node, not after it.
- A quorum device is listed with state 0, and outlives the connection that registered it.
- A device's votes count toward the expected votes from startup, even if the device is not registered.
- With expected_votes_tracking, the expected_votes option is ignored.
- last_man_standing checks whether the node with the lowest id is present, even if the tie breaker is a
  different node.
- The quorum service's trackstop succeeds without a preceding trackstart.
- The quorum is truncated to 8 bits, so a cluster with 600 votes has a quorum of 45 instead of 301.
- master_wins stays enabled on a node after its device is unregistered.

It does not reproduce these bugs in corosync 3.1.7:

- Vote arithmetic overflows at 32 bits. Because of the overflow, setexpected accepts 4294967295, although that
  many expected votes should put quorum out of reach.
- expected_votes_tracking writes to a closed file descriptor, so the value is lost or ends up in an unrelated
  file. The model keeps the value in `Disk`, which gives the behavior that votequorum(5) describes.
- A 255-byte device name without a NUL causes an abort or an over-read. The model returns INVALID_PARAM.
- A device message from an unknown node causes an abort. The model ignores the message.
- corosync aborts if wait_for_all takes effect on a node that is already quorate.
- The fields of an error response contain uninitialized data. In the model the value is None.

docs/testing/simulator.md lists the differences between a simulated cluster and a real one.
"""

from ..types import TieBreaker, TypedValue, parse_tie_breaker
from .cluster import RING_SEQ_STEP, Cluster, Outputs
from .config import ClusterConfig, ConfigurationError, DeviceConfig, NodeConfig, configuration
from .membership import Latency
from .messages import (
    Conn,
    ConnectionClosed,
    GetInfo,
    GetQuorate,
    GetType,
    ModelGetType,
    Output,
    QdeviceGetExtraInfo,
    QdeviceMasterWins,
    QdevicePoll,
    QdeviceRegister,
    QdeviceSetExtraInfo,
    QdeviceUnregister,
    QdeviceUpdate,
    Request,
    Response,
    ServiceKind,
    SetExpected,
    SetVotes,
    TrackStart,
    TrackStop,
    UnknownRequest,
)
from .node import NodeModel
from .rules import Rules, effective_rules
from .state import Disk

__all__ = [
    "RING_SEQ_STEP",
    "Cluster",
    "ClusterConfig",
    "ConfigurationError",
    "Conn",
    "ConnectionClosed",
    "DeviceConfig",
    "Disk",
    "GetInfo",
    "GetQuorate",
    "GetType",
    "Latency",
    "ModelGetType",
    "NodeConfig",
    "NodeModel",
    "Output",
    "Outputs",
    "QdeviceGetExtraInfo",
    "QdeviceMasterWins",
    "QdevicePoll",
    "QdeviceRegister",
    "QdeviceSetExtraInfo",
    "QdeviceUnregister",
    "QdeviceUpdate",
    "Request",
    "Response",
    "Rules",
    "ServiceKind",
    "SetExpected",
    "SetVotes",
    "TieBreaker",
    "TrackStart",
    "TrackStop",
    "TypedValue",
    "UnknownRequest",
    "configuration",
    "effective_rules",
    "parse_tie_breaker",
]
