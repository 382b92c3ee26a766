"""The votequorum state of one corosync process, and the notifications derived from it.

`VotequorumState` only holds data. The logic is in `votes` (quorum arithmetic), `multicasts` (messages from
other nodes), `requests` (client requests) and `node` (membership changes, timers, startup and shutdown).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from ..types import ExpectedVotesNotification, NodelistNotification, QuorumNotification, RingId
from .config import MAX_UINT32
from .database import NodeDatabase
from .effects import Effects
from .messages import Conn, NodeFlags, QdeviceRegister, ServiceKind
from .rules import Rules
from .vsf_quorum import NO_RING


@dataclass(slots=True)
class Disk:
    """The state that a node keeps across restarts, in corosync's state directory.

    Attributes:
        ring_seq: The sequence number of the node's last ring.
        tracked_expected_votes: The highest expected votes seen so far, or 0 if no value has been stored. A
            value is only stored if `expected_votes_tracking` is enabled.
    """

    ring_seq: int = 0
    tracked_expected_votes: int = 0


@dataclass(slots=True)
class VotequorumState:
    """The state of votequorum on one node."""

    rules: Rules
    db: NodeDatabase
    effects: Effects
    disk: Disk
    set_quorum: Callable[[tuple[int, ...], bool, RingId], None]
    """Called with (members, quorate, ring id) to report the quorum state to the quorum service."""
    last_man_standing: bool
    """Whether last_man_standing is in effect.

    This is initially the configured value, but votequorum turns it off if any node has more than one vote.
    """
    quorum: int = 0
    quorate: bool = False
    wait_for_all_status: bool = False
    ev_barrier: int = 0
    lowest_node_id: int = -1
    highest_node_id: int = -1
    members: tuple[int, ...] = ()
    previous_members: tuple[int, ...] = ()
    ring_id: RingId = NO_RING
    qdevice_name: str = ""
    qdevice_master_wins: bool = False
    registering: tuple[Conn, QdeviceRegister] | None = None
    sync_in_progress: bool = False
    waiting_for_poll: bool = False
    runtime: dict[str, int] = field(default_factory=dict)
    """The cmap keys under `runtime.votequorum.`, without that prefix."""
    trackers: dict[Conn, int] = field(default_factory=dict)
    """Maps each subscribed connection to the `context` that it passed to trackstart."""

    def multicast(self, handle: Callable[..., None], *args: Any) -> None:
        """Queue a multicast. Each node that receives it calls `handle`, a function from `multicasts`."""
        self.effects.multicast(ServiceKind.VOTEQUORUM, handle, *args)

    def has_flags(self, flags: int) -> bool:
        """Return whether all of `flags` are set on the local node."""
        return self.db.us.flags & flags == flags

    def set_flags(self, flags: int, on: bool = True) -> None:
        """Set or clear `flags` on the local node."""
        if on:
            self.db.us.flags |= flags
        else:
            self.db.us.flags &= ~flags

    def publish(self, **values: int) -> None:
        """Set the given attributes, and publish each value in cmap as `runtime.votequorum.<name>`."""
        for name, value in values.items():
            setattr(self, name, value)
            self.runtime[name] = value

    def set_wait_for_all_status(self, waiting: bool) -> None:
        """Set whether this node is still waiting for all nodes to be present."""
        self.publish(wait_for_all_status=waiting)
        self.set_flags(NodeFlags.WFASTATUS, waiting)

    def track_expected_votes(self, expected_votes: int) -> None:
        """Save `expected_votes` to disk as the highest value seen so far."""
        self.disk.tracked_expected_votes = expected_votes
        self.runtime["ev_tracking_barrier"] = expected_votes

    def record_tie_breakers(self) -> None:
        """Record the lowest and highest member ids while we have quorum. They decide the next tie."""
        lowest = highest = self.db.us.nodeid
        if self.db.member_ids:
            lowest = min(lowest, self.db.member_ids[0])
            highest = max(highest, self.db.member_ids[-1])
        if lowest != self.lowest_node_id or highest != self.highest_node_id:
            self.publish(lowest_node_id=lowest, highest_node_id=highest)

    def quorum_event(self, _conn: Conn, context: int) -> QuorumNotification:
        """Build a notification that reports the current quorum state."""
        return QuorumNotification(context, self.quorate, self.db.states())

    def nodelist_event(self, _conn: Conn, context: int) -> NodelistNotification:
        """Build a notification that reports the current membership."""
        return NodelistNotification(context, self.ring_id, self.members)

    def expected_votes_event(self, _conn: Conn, context: int) -> ExpectedVotesNotification:
        """Build a notification that reports this node's expected votes."""
        return ExpectedVotesNotification(context, self.db.us.expected_votes & MAX_UINT32)

    def notify_quorum(self) -> None:
        """Report the quorum state, first to the quorum service and then to votequorum's trackers."""
        self.set_quorum(self.members, self.quorate, self.ring_id)
        self.effects.notify(self.trackers, self.quorum_event)

    def notify_expected_votes(self) -> None:
        """Report this node's expected votes to the trackers."""
        self.effects.notify(self.trackers, self.expected_votes_event)
