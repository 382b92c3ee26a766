"""Node information, ring ids, and corosync's size limits."""

from __future__ import annotations

from typing import Literal, NamedTuple

from .enumerations import InfoFlags, NodeState


class RingId(NamedTuple):
    """Identifies one membership of the cluster.

    `str()` formats both fields in hexadecimal, as corosync does: "1.a4". Ring ids are ordered by `seq`, so of
    two rings that one node has seen, the newer one is greater.

    Attributes:
        nodeid: The id of the ring's representative (a uint32).
        seq: A number that increases with each membership (a uint64).
    """

    nodeid: int
    seq: int

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid

    def __str__(self) -> str:
        return f"{self.nodeid:x}.{self.seq:x}"

    # A tuple would compare `nodeid` first, which falls whenever a node with a lower id joins.

    def __lt__(self, other: object) -> bool:
        if not isinstance(other, tuple):
            return NotImplemented
        return self[::-1] < other[::-1]

    def __le__(self, other: object) -> bool:
        if not isinstance(other, tuple):
            return NotImplemented
        return self[::-1] <= other[::-1]

    def __gt__(self, other: object) -> bool:
        if not isinstance(other, tuple):
            return NotImplemented
        return self[::-1] > other[::-1]

    def __ge__(self, other: object) -> bool:
        if not isinstance(other, tuple):
            return NotImplemented
        return self[::-1] >= other[::-1]


class Node(NamedTuple):
    """A node in a `QuorumNotification`.

    Attributes:
        nodeid: The node's id, or 0 for the quorum device.
        state: Whether the node is a member, is leaving or is dead. The device's state is always UNKNOWN_0.
    """

    nodeid: int
    state: NodeState

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid


TransportName = Literal["shm", "socket"]
"""The name of an IPC transport, as used by `system.qb_ipc_type` in corosync.conf."""

PROCESSOR_COUNT_MAX = 384
"""Maximum number of nodes in a cluster (coroapi.h)."""

QDEVICE_NODEID = 0
"""The node id that represents a quorum device (VOTEQUORUM_QDEVICE_NODEID)."""

QDEVICE_MAX_NAME_LEN = 255
"""Maximum size of a device name in bytes, including the NUL (VOTEQUORUM_QDEVICE_MAX_NAME_LEN)."""

QDEVICE_EXTRA_INFO_MAXSIZE = 4096
"""Maximum size of a device's extra info, in bytes (VOTEQUORUM_QDEVICE_EXTRA_NODEINFO_MAXSIZE)."""


class NodeInfo(NamedTuple):
    """Information about a node and the cluster, from `Votequorum.getinfo` (`struct votequorum_info`).

    Attributes:
        node_id: The id of the queried node.
        node_state: Whether that node is a member, is leaving or is dead.
        node_votes: That node's votes.
        node_expected_votes: That node's expected votes.
        highest_expected: The highest expected votes of any member.
        total_votes: The votes of all members, plus the quorum device's votes if it votes on the queried node.
        quorum: The number of votes needed for quorum. corosync reports it modulo 256.
        flags: Whether the partition is quorate, the quorum options in effect, and the state of the queried
            node's quorum device.
        qdevice_votes: The votes that the quorum device can cast, whether or not it is registered.
        qdevice_name: The quorum device's name; empty if no device has been registered.
    """

    node_id: int
    node_state: NodeState
    node_votes: int
    node_expected_votes: int
    highest_expected: int
    total_votes: int
    quorum: int
    flags: InfoFlags
    qdevice_votes: int
    qdevice_name: str

    @property
    def nodeid(self) -> int:
        """The same as `node_id`."""
        return self.node_id

    @property
    def quorate(self) -> bool:
        """Whether the responding node is quorate (`InfoFlags.QUORATE`)."""
        return InfoFlags.QUORATE in self.flags
