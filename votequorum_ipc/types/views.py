"""The views that `watch_quorum` yields, and the changes that they contain."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field

from .._util.pickling import has_added_fields
from ..errors import CsError
from .enumerations import InfoFlags
from .nodes import NodeInfo, RingId
from .status import ClusterStatus, ConfiguredNode, Margin, Member


@dataclass(frozen=True, slots=True)
class Connected:
    """The watcher connected to the daemon. It can't report changes that happened before it connected."""


@dataclass(frozen=True, slots=True)
class Lost:
    """The connection to the daemon was lost, or could not be established.

    The watcher reports `Lost` again if the reason changes while it is still disconnected.

    Attributes:
        error: Why the watcher is disconnected. For example, this is a `Library` error if the daemon isn't
            running, or an `Access` error if we don't have permission to connect.
    """

    error: CsError


@dataclass(frozen=True, slots=True)
class MembershipChanged:
    """A new ring formed. A node that restarted or was briefly unreachable is in both `left` and `joined`.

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


@dataclass(frozen=True, slots=True)
class QuorumChanged:
    """This node's partition gained or lost quorum.

    Attributes:
        quorate: Whether the partition has quorum now.
    """

    quorate: bool


@dataclass(frozen=True, slots=True)
class ExpectedVotesChanged:
    """This node's expected votes changed.

    Attributes:
        expected_votes: The new value.
    """

    expected_votes: int


@dataclass(frozen=True, slots=True)
class VotesChanged:
    """The total votes, the quorum threshold or the cluster's flags changed.

    Attributes:
        info: This node's vote counts and flags after the change.
    """

    info: NodeInfo


@dataclass(frozen=True, slots=True)
class NodeVotesChanged:
    """A node's votes changed, or a node was seen for the first time.

    Attributes:
        node_id: The node's id.
        votes: The node's votes after the change.
    """

    node_id: int
    votes: int


@dataclass(frozen=True, slots=True)
class DeviceChanged:
    """The state of a node's quorum device changed.

    Attributes:
        node_id: The node's id.
        name: The device's name.
        flags: The node's flags, masked with `DEVICE_FLAGS`.
    """

    node_id: int
    name: str
    flags: InfoFlags


@dataclass(frozen=True, slots=True)
class NameChanged:
    """A node's name in the node list changed, typically because corosync.conf was reloaded.

    Attributes:
        node_id: The node's id.
        name: The new name.
    """

    node_id: int
    name: str


Change = (
    Connected
    | Lost
    | MembershipChanged
    | QuorumChanged
    | ExpectedVotesChanged
    | VotesChanged
    | NodeVotesChanged
    | DeviceChanged
    | NameChanged
)
"""An item of `QuorumView.changes`."""


class QuorumState(enum.Enum):
    """Whether this node's partition has quorum. Only `QUORATE` is truthy.

    - `QUORATE` is the only state in which a program may fence other nodes, take over their services or write
      to shared storage.
    - On `NOT_QUORATE`, stop everything that requires quorum, because another partition may have it.
    - On `UNKNOWN`, don't fence other nodes. You should also stop everything that requires quorum soon,
      because the other nodes may fence this node once they detect that its corosync daemon is gone. If you
      wait for corosync to restart, give up before the other nodes have time to fence this one.
    """

    QUORATE = "quorate"
    NOT_QUORATE = "not quorate"
    UNKNOWN = "unknown"

    def __bool__(self) -> bool:
        return self is QuorumState.QUORATE


@has_added_fields
@dataclass(frozen=True, slots=True)
class QuorumView:
    """An immutable snapshot of quorum on one node, with the changes that led to it.

    Check `view.quorate` or `view.state`. Using the view itself as a bool raises `TypeError`.

    Attributes:
        state: Whether this node's partition has quorum.
        since: When the current state began, in seconds on the event loop's clock. The blocking watcher uses
            `time.monotonic`. Any change of state resets this time, even a change that was too brief to show
            up in a view. Each `trio.run` has its own clock, so a later run cannot interpret this time.
        status: The complete status; None if the state is UNKNOWN.
        changes: The changes since the previous view, in the order in which votequorum reported them. Name
            changes come last, because cmap's notifications are not ordered relative to votequorum's. While
            corosync is deciding or unreachable, the changes after the last `Lost` or loss of quorum wait for
            the next decided view.
        dropped: How many older changes were dropped from `changes` because too many had accumulated.
        error: Why the state is UNKNOWN, or None in any other state. Expect to see a `BeingDecided` error here
            for a few seconds during every failover.
        reported: The status as corosync reported it, or None if corosync did not respond. Unlike `status`,
            this is set even when a quorum decision is pending or corosync has no quorum provider.
        asked_at: When the query started, in seconds according to CLOCK_BOOTTIME. That clock keeps running
            while the machine is suspended. Anything that happened after the query started may be missing from
            the view.
        reason: Why this node is not quorate, or why the state is unknown. None if the state is QUORATE.
    """

    state: QuorumState
    since: float
    status: ClusterStatus | None
    changes: tuple[Change, ...]
    dropped: int
    error: CsError | None
    reported: ClusterStatus | None = None
    asked_at: float = field(default=0.0, compare=False)
    reason: str | None = field(default=None, compare=False, repr=False)

    def __bool__(self) -> bool:
        raise TypeError("a QuorumView has no truth value; test `view.quorate` or `view is not None`")

    def __str__(self) -> str:
        """Return a one-line summary such as "quorate: 3 of 3 votes, nodes 1, 2, 3"."""
        if self.status is None:
            summary = f"{self.state.value}: {self.error}"
            return " ".join(summary.split())
        votes = ""
        if self.info is not None:
            votes = f"{self.info.total_votes} of {self.expected_votes} votes, "
        noun = "node" if len(self.members) == 1 else "nodes"
        node_ids = ", ".join(str(member.node_id) for member in self.members)
        return f"{self.state.value}: {votes}{noun} {node_ids}"

    @property
    def quorate(self) -> bool | None:
        """Whether this node's partition has quorum, or None if the state is UNKNOWN."""
        if self.state is QuorumState.UNKNOWN:
            return None
        return self.state is QuorumState.QUORATE

    @property
    def ring_id(self) -> RingId | None:
        """The ring id of the current membership, or None if the state is UNKNOWN."""
        if self.status is None:
            return None
        return self.status.ring_id

    @property
    def members(self) -> tuple[Member, ...]:
        """The members of this node's partition; empty if the state is UNKNOWN."""
        if self.status is None:
            return ()
        return self.status.members

    @property
    def info(self) -> NodeInfo | None:
        """This node's vote counts and flags; None if the state is UNKNOWN."""
        if self.status is None:
            return None
        return self.status.info

    @property
    def configured(self) -> tuple[ConfiguredNode, ...]:
        """The node list. As long as corosync responded, this is available even when the state is UNKNOWN.

        If corosync did not respond, the list is empty.
        """
        status = self.status or self.reported
        if status is None:
            return ()
        return status.configured

    @property
    def expected_votes(self) -> int:
        """This node's expected votes; 0 if the state is UNKNOWN."""
        if self.info is None:
            return 0
        return self.info.node_expected_votes

    @property
    def margin(self) -> Margin | None:
        """How many more failures this partition can tolerate; None if unknown."""
        if self.status is None:
            return None
        return self.status.margin
