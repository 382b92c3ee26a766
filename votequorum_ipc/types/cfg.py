"""Link status, node status and shutdown requests, as reported by the cfg service."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import NamedTuple


class ShutdownFlags(enum.IntEnum):
    """How `Cfg.try_shutdown` treats clients that track shutdowns (COROSYNC_CFG_SHUTDOWN_FLAG_* in cfg.h)."""

    REQUEST = 0
    """Ask the clients for permission to shut down. Any of them can refuse."""
    REGARDLESS = 1
    """Ask the clients and wait for their replies, but ignore refusals."""
    IMMEDIATE = 2
    """Shut down without consulting the clients."""


class LinkStatus(NamedTuple):
    """The local node's view of one link to a node (`struct corosync_knet_link_status_v1`).

    Attributes:
        enabled: Whether corosync has created the link. That can fail for a configured link, as with SCTP on a
            kernel without it.
        connected: Whether the link can carry traffic.
        dynconnected: Whether the link was activated by a peer with a dynamic address.
        mtu: The path MTU that knet has discovered, in bytes, or 0 if it is unknown.
        src_ipaddr: The local address. See `Cfg.node_status_get` for the udp and udpu transports.
        dst_ipaddr: The remote address.
    """

    enabled: bool
    connected: bool
    dynconnected: bool
    mtu: int
    src_ipaddr: str
    dst_ipaddr: str


class NodeStatus(NamedTuple):
    """The status of a node, as seen by the local node (`struct corosync_cfg_node_status_v1`).

    Attributes:
        version: The version of the C structure.
        nodeid: The node's id.
        reachable: Whether at least one link to the node is connected.
        remote: knet's `remote` flag for the node.
        external: knet's `external` flag for the node.
        onwire_min: The lowest version of knet's wire protocol that is supported.
        onwire_max: The highest version that is supported.
        onwire_ver: The version in use.
        link_status: Eight entries, indexed by link number. `enabled` is false for the unused ones.
    """

    version: int
    nodeid: int
    reachable: bool
    remote: bool
    external: bool
    onwire_min: int
    onwire_max: int
    onwire_ver: int
    link_status: tuple[LinkStatus, ...]

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid


class RingStatus(NamedTuple):
    """A human-readable description of a local link (`corosync_cfg_ring_status_get`).

    Attributes:
        interface_name: The link number and address, such as "0 192.0.2.1".
        status: With knet, one status character per node. Otherwise "OK".
    """

    interface_name: str
    status: str


@dataclass(frozen=True, slots=True)
class ShutdownNotification:
    """A client has requested a shutdown of this node (cfg event 10). Reply with `Cfg.replyto_shutdown`.

    Attributes:
        flags: The `ShutdownFlags` value that the client passed when it requested the shutdown. An unknown
            value is a plain `int`.
        timed_out: True if the shutdown was aborted because a client did not reply in time. In that case, you
            don't need to reply to this notification. corosync only reports the timeout to clients that have
            requested a shutdown themselves.
    """

    flags: int
    timed_out: bool
