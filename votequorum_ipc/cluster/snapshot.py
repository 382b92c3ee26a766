"""Puts the nodes of a model into a state, and reads their state, as a search over many states needs it.

Strategy: a snapshot has only what can affect a node's future, without ring ids, clients and the time.
`reduced` also leaves out what the current rules never look at. `Workbench` is a cluster with the nodes of
only one ring. So it takes a few microseconds to set a state, and nothing is copied.

A snapshot describes a settled node. Its membership is complete, all multicasts are delivered, and its
database has exactly the members of its ring. Nodes of other rings are dead or missing in it, which makes no
difference to the rules.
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
"""The rank of a timer that is not running."""


class Entry(NamedTuple):
    """What a node knows of one member."""

    votes: int
    expected_votes: int
    flags: int


class NodeSnapshot(NamedTuple):
    """Everything that decides the future of a settled node, except its timers.

    `row` has an entry for each member, sorted by id, including the node itself. From `quorum` on, the fields
    have the names of `VotequorumState`.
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


_SAME: Final = NodeSnapshot._fields[3:]
_values: Final = attrgetter(*_SAME)


@dataclass(frozen=True, eq=False, slots=True)
class Placed:
    """A node in a state: its id, the members of its ring, its snapshot and its timer. `timer` is the rank of
    its last_man_standing timer among all that run, 0 for the first that is due, or `NO_TIMER`."""

    nodeid: int
    members: tuple[int, ...]
    snapshot: NodeSnapshot
    timer: int


class Workbench(Cluster):
    """A cluster whose nodes can be put into any state, and then behave as in any other cluster. If `reduced`
    is False, snapshots keep everything, to prove that the reduction loses nothing."""

    def __init__(self, config: ClusterConfig, *, reduced: bool = True) -> None:
        super().__init__(config)
        self._reduced = reduced
        self._prototypes = {
            nodeid: NodeModel(nodeid, config, disk, self._clock) for nodeid, disk in self.disks.items()
        }
        self._new = len(config.nodes)
        """The rank of timers that were started after `place`. It is higher than any other."""

    def place(self, nodes: tuple[Placed, ...]) -> None:
        """Replace all nodes by these. Their timers are overdue, in the order of their ranks."""
        self._clock.now = 0
        self._nodes, self._membership, self._outputs = {}, {}, []
        for placed in nodes:
            self._nodes[placed.nodeid] = node = self._prototypes[placed.nodeid]
            self._membership[placed.nodeid] = Membership(_A_RING, placed.members, synchronising=False)
            self.disks[placed.nodeid].ring_seq = _A_RING.seq
            node.conns.clear()
            node.effects.multicasts.clear()
            node.effects.outputs.clear()
            node.effects.deadlines.clear()
            if placed.timer != NO_TIMER:
                node.effects.deadlines[Timer.LAST_MAN_STANDING] = placed.timer - self._new
            _write(node, placed)

    def fire_first(self) -> None:
        """Let only the timers of the lowest rank go off."""
        self._clock.now = min(deadline for deadline, _, _ in self._timers())
        self.advance(0)
        self._clock.now = 0

    def read(self, nodeid: int) -> Placed:
        """A node and its state."""
        vq = self._nodes[nodeid].votequorum
        deadline = self._nodes[nodeid].effects.deadlines.get(Timer.LAST_MAN_STANDING)
        timer = NO_TIMER if deadline is None else self._new + min(deadline, 0)
        return Placed(nodeid, vq.members, _read(vq, self.rules if self._reduced else None), timer)


_A_RING: Final = RingId(1, 4)


def _write(node: NodeModel, placed: Placed) -> None:
    vq, snapshot = node.votequorum, placed.snapshot
    for name, value in zip(_SAME, snapshot[3:], strict=True):
        setattr(vq, name, value)
    entries = [
        ClusterNode(nodeid, NodeState.MEMBER, *entry)
        for nodeid, entry in zip(placed.members, snapshot.row, strict=True)
    ]
    vq.db = NodeDatabase(entries[placed.members.index(placed.nodeid)], entries)
    vq.db.qdevice.votes = snapshot.device_votes
    vq.disk.tracked_expected_votes = snapshot.tracked_expected_votes
    vq.members, vq.ring_id = placed.members, _A_RING
    vq.registering, vq.sync_in_progress, vq.waiting_for_poll = None, False, False
    node.quorum.quorate = snapshot.quorate


def _read(vq: VotequorumState, rules: Rules | None) -> NodeSnapshot:
    """Read a node's state. If `rules` is None, keep even what the rules ignore."""
    entries = [vq.db.members[nodeid] for nodeid in vq.members]
    row = tuple([Entry(node.votes, node.expected_votes, node.flags) for node in entries])
    found = NodeSnapshot(row, vq.disk.tracked_expected_votes, vq.db.qdevice.votes, *_values(vq))
    if rules is None:
        return found
    # last_man_standing asks for the lowest node whatever breaks ties.
    breaks, lasts = rules.tie_breaker, rules.config.last_man_standing
    needs_lowest = breaks is TieBreaker.LOWEST or (lasts and breaks is not TieBreaker.NONE)
    return found._replace(
        ev_barrier=found.ev_barrier if rules.config.allow_downscale else 0,
        lowest_node_id=found.lowest_node_id if needs_lowest else -1,
        highest_node_id=found.highest_node_id if breaks is TieBreaker.HIGHEST else -1,
        previous_members=_previous(vq, rules),
    )


def _previous(vq: VotequorumState, rules: Rules) -> tuple[int, ...]:
    """Return what matters of the previous members.

    Only a tie breaker looks at them: at their number, and at those in its list. A new ring replaces them
    first. So they only matter if quorum is computed between two rings: when a timer goes off, or a node
    leaves.
    """
    between = rules.config.last_man_standing or rules.config.allow_downscale
    if rules.tie_breaker is TieBreaker.NONE or not between:
        return ()
    listed = [nodeid for nodeid in rules.tie_breaker_nodes if nodeid in vq.previous_members]
    return (*sorted(listed), *[0] * (len(vq.previous_members) - len(listed)))
