"""Saving and restoring the state of model nodes, for searches over many states.

A snapshot contains only the state that can affect a node's future behavior, so it omits ring ids, clients and
the time. A reduced snapshot also omits the fields that the current rules never read. `Workbench` restores
snapshots into existing node objects, which takes a few microseconds and avoids copying a cluster.

A snapshot describes a settled node: its membership change is complete, all multicasts have been delivered,
and its database lists exactly the members of its ring. Nodes outside the ring are either dead or unknown.
The rules treat both cases the same, so we can leave those nodes out.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple

from ..types import NodeState, RingId, TieBreaker
from .cluster import Cluster
from .config import ClusterConfig
from .database import ClusterNode, NodeDatabase
from .effects import Timer
from .membership import Membership
from .node import NodeModel
from .rules import Rules
from .state import VotequorumState

NO_TIMER: Final = -1
"""The value of `Placed.timer` if the node's timer is not running."""

_RING_ID: Final = RingId(1, 4)
"""An arbitrary ring id for restored nodes."""


class Entry(NamedTuple):
    """A node's record of one member."""

    votes: int
    expected_votes: int
    flags: int


class NodeSnapshot(NamedTuple):
    """Everything that determines a node's future behavior, apart from timers and messages in flight.

    `row` is the node's view of its ring: one `Entry` for each member (including the node itself), sorted by
    id. `quorum` and all later fields are copies of the `VotequorumState` attributes with the same names.
    """

    row: tuple[Entry, ...]
    tracked_expected_votes: int
    device_votes: int
    quorum: int
    quorate: bool
    last_man_standing: bool
    wait_for_all_status: bool
    ev_barrier: int
    lowest_node_id: int
    highest_node_id: int
    previous_members: tuple[int, ...]
    qdevice_name: str
    qdevice_master_wins: bool


_FIRST_MIRRORED: Final = NodeSnapshot._fields.index("quorum")
_MIRRORED_FIELDS: Final = NodeSnapshot._fields[_FIRST_MIRRORED:]
_get_mirrored_fields: Final = attrgetter(*_MIRRORED_FIELDS)


@dataclass(frozen=True, eq=False, slots=True)
class Placed:
    """A node's snapshot, plus the information needed to put the node back into a cluster.

    Attributes:
        nodeid: The node's id.
        members: The members of the node's ring.
        snapshot: The node's state.
        timer: The rank of the node's last_man_standing timer among all running timers. A timer with rank 0
            expires first. This is `NO_TIMER` if the node's timer isn't running.
    """

    nodeid: int
    members: tuple[int, ...]
    snapshot: NodeSnapshot
    timer: int


class Workbench(Cluster):
    """A cluster whose nodes can be put into arbitrary states.

    Args:
        config: The configuration of all nodes.
        reduced: Whether snapshots leave out the fields that can't affect the node's behavior under this
            configuration. Tests pass False to check that leaving them out doesn't change any results.
    """

    def __init__(self, config: ClusterConfig, *, reduced: bool = True) -> None:
        super().__init__(config)
        self._reduced = reduced
        self._prototypes = {
            nodeid: NodeModel(nodeid, config, disk, self._clock, self.rules)
            for nodeid, disk in self.disks.items()
        }
        # Any timer that is started after a call to `place()` must expire later than the restored timers.
        self._new_timer_rank = len(config.nodes)

    def place(self, nodes: tuple[Placed, ...]) -> None:
        """Replace all running nodes with `nodes`.

        If a node had a timer running, we restore the timer and set its deadline in the past. The deadlines
        are chosen so that the timers expire in the order given by `Placed.timer`.
        """
        self._clock.now = 0
        self._nodes = {}
        self._membership = {}
        self._outputs = []
        rings: dict[tuple[int, ...], Membership] = {}
        for placed in nodes:
            if placed.members not in rings:
                rings[placed.members] = Membership(_RING_ID, placed.members, synchronizing=False)
            node = self._prototypes[placed.nodeid]
            self._nodes[placed.nodeid] = node
            self._membership[placed.nodeid] = rings[placed.members]
            self.disks[placed.nodeid].ring_seq = _RING_ID.seq
            node.conns.clear()
            node.effects.multicasts.clear()
            node.effects.outputs.clear()
            node.effects.deadlines.clear()
            if placed.timer != NO_TIMER:
                node.effects.deadlines[Timer.LAST_MAN_STANDING] = placed.timer - self._new_timer_rank
            _restore(node, placed)

    def fire_first(self) -> None:
        """Fire only the timers with the earliest deadline."""
        self._clock.now = min(deadline for deadline, _, _ in self._timers())
        self.advance(0)
        self._clock.now = 0

    def read(self, nodeid: int) -> Placed:
        """Take a snapshot of a running node."""
        vq = self._nodes[nodeid].votequorum
        snapshot = _capture(vq)
        if self._reduced:
            snapshot = _reduce(snapshot, self.rules)
        timer = NO_TIMER
        deadline = vq.effects.deadlines.get(Timer.LAST_MAN_STANDING)
        if deadline is not None:
            timer = self._new_timer_rank + min(deadline, 0)
        return Placed(nodeid, vq.members, snapshot, timer)


def _restore(node: NodeModel, placed: Placed) -> None:
    vq = node.votequorum
    snapshot = placed.snapshot
    for name, value in zip(_MIRRORED_FIELDS, snapshot[_FIRST_MIRRORED:], strict=True):
        setattr(vq, name, value)
    entries = [
        ClusterNode(nodeid, NodeState.MEMBER, *entry)
        for nodeid, entry in zip(placed.members, snapshot.row, strict=True)
    ]
    vq.db = NodeDatabase(entries[placed.members.index(placed.nodeid)], entries)
    vq.db.qdevice.votes = snapshot.device_votes
    vq.disk.tracked_expected_votes = snapshot.tracked_expected_votes
    vq.members = placed.members
    vq.ring_id = _RING_ID
    vq.registering = None
    vq.sync_in_progress = False
    vq.waiting_for_poll = False
    node.quorum.quorate = snapshot.quorate


def _capture(vq: VotequorumState) -> NodeSnapshot:
    row = []
    for nodeid in vq.members:
        node = vq.db.members[nodeid]
        row.append(Entry(node.votes, node.expected_votes, node.flags))
    tracked = vq.disk.tracked_expected_votes
    return NodeSnapshot(tuple(row), tracked, vq.db.qdevice.votes, *_get_mirrored_fields(vq))


def _reduce(snapshot: NodeSnapshot, rules: Rules) -> NodeSnapshot:
    """Reset the fields that don't matter under `rules`, so that equivalent states compare equal."""
    # last_man_standing always checks for the lowest node id, no matter which tie breaker is enabled.
    uses_lowest = rules.tie_breaker is TieBreaker.LOWEST or (
        rules.config.last_man_standing and rules.auto_tie_breaker
    )
    uses_highest = rules.tie_breaker is TieBreaker.HIGHEST
    return snapshot._replace(
        ev_barrier=snapshot.ev_barrier if rules.config.allow_downscale else 0,
        lowest_node_id=snapshot.lowest_node_id if uses_lowest else -1,
        highest_node_id=snapshot.highest_node_id if uses_highest else -1,
        previous_members=_reduce_previous_members(snapshot.previous_members, rules),
    )


def _reduce_previous_members(members: tuple[int, ...], rules: Rules) -> tuple[int, ...]:
    """Simplify the list of previous members, keeping only what can affect quorum.

    The previous members are only used to break ties. For that, it's enough to know how many there
    were and which of them are listed in `auto_tie_breaker_node`.

    Each new ring overwrites the list, so we can drop it entirely unless quorum may be recalculated before the
    next ring forms. That happens when a last_man_standing timer fires, or when a node leaves with
    allow_downscale enabled.
    """
    recalculates_between_rings = rules.config.last_man_standing or rules.config.allow_downscale
    if not recalculates_between_rings or not rules.auto_tie_breaker:
        return ()
    listed = sorted(nodeid for nodeid in rules.tie_breaker_nodes if nodeid in members)
    placeholders = [0] * (len(members) - len(listed))
    return tuple(listed + placeholders)
