"""Events of the votequorum and quorum services."""

from __future__ import annotations

from dataclasses import dataclass

from .nodes import Node, RingId


@dataclass(frozen=True, slots=True)
class QuorumNotification:
    """Quorum was gained or lost, or a membership change completed (votequorum event 3).

    Only `Votequorum` yields this event. `Quorum` yields `QuorumV1Notification` instead, or
    `QuorumV0Notification` with `model=0`.

    Attributes:
        context: The value that was passed to `trackstart`.
        quorate: Whether the local node has quorum.
        nodes: The state of every node that the daemon has seen since it started, and of the local quorum
            device if one is registered.
    """

    context: int
    quorate: bool
    nodes: tuple[Node, ...]


@dataclass(frozen=True, slots=True)
class NodelistNotification:
    """A new membership has formed, and the cluster is still synchronizing (votequorum event 5).

    Only `Votequorum` yields this event. `Quorum` yields `QuorumNodelistNotification` instead.

    Attributes:
        context: The value that was passed to `trackstart`.
        ring_id: The id of the new membership. From now on, `qdevice_poll` accepts only this id.
        members: The ids of the nodes in this partition.
    """

    context: int
    ring_id: RingId
    members: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ExpectedVotesNotification:
    """The expected votes were set, or were raised to match the votes (votequorum event 4).

    `setexpected` causes this event even if the value is unchanged. corosync doesn't report other changes.
    For example, a node without quorum silently adopts the expected votes of a quorate partition that it
    joins, and `last_man_standing` and `allow_downscale` silently lower them.

    Attributes:
        context: The value that was passed to `trackstart`.
        expected_votes: The new value.
    """

    context: int
    expected_votes: int


@dataclass(frozen=True, slots=True)
class QdeviceExtraInfoNotification:
    """A node's quorum device changed its extra info (votequorum event 7, added in corosync 3.2.0).

    Attributes:
        context: The value that was passed to `trackstart`.
        nodeid: The id of the device's node.
        extra_info: The new extra info.
    """

    context: int
    nodeid: int
    extra_info: bytes

    @property
    def node_id(self) -> int:
        """The same as `nodeid`."""
        return self.nodeid


@dataclass(frozen=True, slots=True)
class QuorumV0Notification:
    """The quorum state or the membership changed (quorum event 3, model 0).

    Attributes:
        quorate: Whether the local node has quorum.
        ring_seq: The `seq` of the current ring id.
        members: The ids of the nodes in this partition.
    """

    quorate: bool
    ring_seq: int
    members: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class QuorumV1Notification:
    """The quorum state or the membership changed (quorum event 6, model 1).

    Attributes:
        ring_id: The id of the current membership.
        quorate: Whether the local node has quorum.
        members: The ids of the nodes in this partition.
    """

    ring_id: RingId
    quorate: bool
    members: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class QuorumNodelistNotification:
    """A new membership, with the nodes that joined and left (quorum event 7, model 1).

    `joined` and `left` are empty in the initial event that `trackstart` sends. A node that left and rejoined
    within one membership change is in both.

    Attributes:
        ring_id: The id of the new membership.
        members: The ids of the nodes in this partition.
        joined: The ids of the nodes that joined.
        left: The ids of the nodes that left.
    """

    ring_id: RingId
    members: tuple[int, ...]
    joined: tuple[int, ...]
    left: tuple[int, ...]


VotequorumEvent = (
    QuorumNotification | NodelistNotification | ExpectedVotesNotification | QdeviceExtraInfoNotification
)
"""Any event that `Votequorum.events` can yield."""

QuorumEvent = QuorumV0Notification | QuorumV1Notification | QuorumNodelistNotification
"""Any event that `Quorum.events` can yield. Model 0 produces only `QuorumV0Notification`."""
