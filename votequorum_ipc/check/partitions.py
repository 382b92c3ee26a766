"""A cache for the state transitions of individual partitions.

To find out how a partition reacts to a membership change, we have to run the model. However, the result
depends only on the states of the members. A search evaluates millions of membership changes, but typically
only a few thousand of them are distinct, so the cache avoids most calls to the model.

Partitions and nodes are interned, so they can be compared and hashed by identity.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from ..cluster import (
    Cluster,
    ClusterConfig,
    QdevicePoll,
    QdeviceRegister,
    ServiceKind,
    SetExpected,
    effective_rules,
)
from ..cluster.cluster import usually_speaks_first
from ..cluster.messages import NodeFlags
from ..cluster.snapshot import NO_TIMER, NodeSnapshot, Placed, Workbench

_DEVICE_NAME: Final = "device"

VotedFor = frozenset[int] | None
"""The nodes that have the quorum device's vote, or None if there is no device."""


@dataclass(frozen=True)
class Side:
    """A group of nodes that can reach each other, such as one side of a network split.

    All fields are tuples of node ids.

    Attributes:
        members: The nodes in the partition.
        quorate: The members that are quorate.
        waiting_for_all: The members that are blocked by wait_for_all.
        voted_for: The members that have the quorum device's vote.
    """

    members: tuple[int, ...]
    quorate: tuple[int, ...]
    waiting_for_all: tuple[int, ...] = ()
    voted_for: tuple[int, ...] = ()


@dataclass(frozen=True, eq=False, kw_only=True)
class Partition(Side):
    """The complete state of a ring after its members have synchronized.

    Attributes:
        nodes: The state of each member.
        timers: The rank of each member's last_man_standing timer, or () if no timer is running. A
            timer's rank is its position in the order of expiry across all partitions. Rank 0 expires first.
    """

    nodes: tuple[Placed, ...]
    timers: tuple[int, ...]

    __eq__ = object.__eq__
    __hash__ = object.__hash__


def poll_devices(cluster: Cluster, voted_for: frozenset[int]) -> None:
    """Poll the quorum device on every node, registering it first if necessary."""
    for nodeid, node in cluster.nodes.items():
        conn = cluster.connect(nodeid, ServiceKind.VOTEQUORUM)
        if not node.votequorum.has_flags(NodeFlags.QDEVICE_REGISTERED):
            cluster.request(conn, QdeviceRegister(_DEVICE_NAME))
        cluster.request(conn, QdevicePoll(_DEVICE_NAME, nodeid in voted_for, node.ring_id))


def set_expected(cluster: Cluster, nodeid: int, expected_votes: int) -> None:
    """Set the expected votes on a node. Nothing changes if votequorum rejects the value."""
    cluster.request(cluster.connect(nodeid, ServiceKind.VOTEQUORUM), SetExpected(expected_votes))


class PartitionCache:
    """Computes and caches state transitions of partitions.

    Args:
        config: The cluster's configuration.
        reduced: If True, leave out the parts of each node's state that cannot affect quorum.
        any_order: If False, the members of a ring only send their state in corosync's usual order.

    Attributes:
        tick: Called frequently during long computations, so that a search can enforce its time limit.
    """

    def __init__(self, config: ClusterConfig, *, reduced: bool = True, any_order: bool = True) -> None:
        self.config = config
        self.rules = effective_rules(config)
        self.tick: Callable[[], None] = lambda: None
        self._reduced = reduced
        self._any_order = any_order
        self._nodes: dict[tuple[int, tuple[int, ...], NodeSnapshot, int], Placed] = {}
        self._partitions: dict[tuple[Placed, ...], Partition] = {}
        self._rings: dict[tuple[tuple[Placed, ...], VotedFor], tuple[Partition, ...]] = {}
        self._changes: dict[tuple[object, ...], Partition] = {}
        self._started: dict[int, Placed] = {}

    @cached_property
    def _workbench(self) -> Workbench:
        # We create the workbench lazily. It is expensive for a large cluster, and large clusters often
        # don't need a search at all.
        return Workbench(self.config, reduced=self._reduced)

    def form_ring(self, nodes: tuple[Placed, ...], voted_for: VotedFor) -> tuple[Partition, ...]:
        """Return the possible results of forming a ring from `nodes`, which must be sorted by id.

        If the outcome depends on which member sends its state first, there are several results.

        Forming a ring may start a last_man_standing timer. The new timer temporarily gets a higher rank than
        any existing timer (see `Partition.timers`), and `renumber_timers` assigns its final rank later.
        """
        key = (nodes, voted_for)
        if key not in self._rings:
            self._rings[key] = tuple(dict.fromkeys(self._form_ring(nodes, voted_for)))
        return self._rings[key]

    def _form_ring(self, nodes: tuple[Placed, ...], voted_for: VotedFor) -> Iterator[Partition]:
        if self.rules.config.last_man_standing and any(node.timer != 0 for node in nodes):
            # votequorum's decision to start or stop a timer doesn't depend on whether the timer is running,
            # or on its rank. This lets us run the model just once, with every rank set to the placeholder 0,
            # and reuse the result for all combinations of ranks. If a rank is still 0 afterwards, votequorum
            # didn't start or stop that timer, so we restore the original rank.
            all_running = tuple([self._intern_node(replace(node, timer=0)) for node in nodes])
            for ring in self.form_ring(all_running, voted_for):
                timers = [new.timer or old.timer for old, new in zip(nodes, ring.nodes, strict=True)]
                yield self._with_timers(ring, timers)
            return
        members = tuple([node.nodeid for node in nodes])
        first_senders = range(len(members)) if self._any_order else [usually_speaks_first(members)]
        for first_sender in first_senders:
            self.tick()
            self._workbench.place(nodes)
            self._workbench.speaks_first = {members: first_sender}
            self._workbench.partition()
            if voted_for is not None:
                poll_devices(self._workbench, voted_for)
            self._workbench.speaks_first = {}
            yield self._read_workbench()

    def apply(self, partition: Partition, change: Callable[..., object], *args: object) -> Partition:
        """Return the result of `change(cluster, *args)`. The change must not split the partition."""
        key = (partition, change, *args)
        if key not in self._changes:
            self._workbench.place(partition.nodes)
            change(self._workbench, *args)
            self._changes[key] = self._read_workbench()
        return self._changes[key]

    def started_node(self, nodeid: int) -> Placed:
        """Return the state of a node that has just started and hasn't seen any other nodes yet."""
        if nodeid not in self._started:
            self.tick()
            self._workbench.place(())
            # corosync 3.1.7 fails to persist tracked expected votes.
            self._workbench.disks[nodeid].tracked_expected_votes = 0
            self._workbench.up(nodeid)
            (self._started[nodeid],) = self._read_workbench().nodes
        return self._started[nodeid]

    def renumber_timers(self, partitions: tuple[Partition, ...], *, in_order: bool) -> tuple[Partition, ...]:
        """Renumber the running timers consecutively from 0.

        If `in_order` is false, number them all 0 instead, which means that they expire together.
        """
        old_ranks: set[int] = set()
        for partition in partitions:
            old_ranks.update(partition.timers)
        if not old_ranks:
            return partitions
        old_ranks.discard(NO_TIMER)
        new_ranks = {NO_TIMER: NO_TIMER}
        for index, rank in enumerate(sorted(old_ranks)):
            new_ranks[rank] = index if in_order else 0
        if all(old == new for old, new in new_ranks.items()):
            return partitions

        renumbered = []
        for partition in partitions:
            if partition.timers:
                renumbered.append(self._with_timers(partition, map(new_ranks.__getitem__, partition.timers)))
            else:
                renumbered.append(partition)
        return tuple(renumbered)

    def _with_timers(self, partition: Partition, timers: Iterable[int]) -> Partition:
        pairs = zip(partition.nodes, timers, strict=True)
        return self._intern_partition([replace(node, timer=timer) for node, timer in pairs])

    def _read_workbench(self) -> Partition:
        return self._intern_partition([self._workbench.read(nodeid) for nodeid in self._workbench.nodes])

    def _intern_partition(self, members: Iterable[Placed]) -> Partition:
        nodes = tuple(map(self._intern_node, members))
        if nodes not in self._partitions:
            self._partitions[nodes] = _new_partition(nodes)
        return self._partitions[nodes]

    def _intern_node(self, node: Placed) -> Placed:
        return self._nodes.setdefault((node.nodeid, node.members, node.snapshot, node.timer), node)


def _new_partition(nodes: tuple[Placed, ...]) -> Partition:
    quorate = []
    waiting_for_all = []
    voted_for = []
    for index, node in enumerate(nodes):
        if node.snapshot.quorate:
            quorate.append(node.nodeid)
        if node.snapshot.wait_for_all_status:
            waiting_for_all.append(node.nodeid)
        if node.snapshot.row[index].flags & NodeFlags.QDEVICE_CAST_VOTE:
            voted_for.append(node.nodeid)
    timers = tuple(node.timer for node in nodes)
    return Partition(
        members=tuple(node.nodeid for node in nodes),
        quorate=tuple(quorate),
        waiting_for_all=tuple(waiting_for_all),
        voted_for=tuple(voted_for),
        nodes=nodes,
        timers=timers if max(timers) > NO_TIMER else (),
    )
