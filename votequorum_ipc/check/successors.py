"""The transition relation of the search: all events that can happen in a state, and their results.

Most events regroup the running nodes. For each new ring, `_Transitions` gets the members' new states from the
`PartitionCache`. It also applies the quorum device's vote and renumbers the timers. `Successors` has one
generator per kind of event. If several nodes are interchangeable, we only try the one with the lowest id.

For a small cluster, we try every possible regrouping (`Reach.ANY_NETWORK`). That also covers the failure of a
single link: if B can reach both A and C but A cannot reach C, the membership protocol keeps forming new
rings. B alternates between a ring with A and a ring with C, and never forms a ring by itself.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from itertools import chain, product
from typing import Final, NamedTuple

from ..cluster import Cluster, TieBreaker
from ..cluster.snapshot import Workbench
from . import events
from ._configuration.quorum_calculator import HealthyCluster
from ._symmetry.network_splits import NodeClasses, distinct_subsets, normalize, regroupings
from ._symmetry.states import State, Symmetry
from .devices import Groups
from .events import Event, Group
from .partitions import Partition, PartitionCache, poll_devices, set_expected

MAX_SMALL_CLUSTER: Final = 6
"""If a cluster has at most this many nodes, we try every network change and every combination of crashes."""

_MAX_SIMULTANEOUS_CRASHES: Final = 2
"""In clusters larger than `MAX_SMALL_CLUSTER`, we crash at most this many nodes per partition at a time."""

_MAX_NODES_WITH_ORDERED_WINDOWS: Final = 4
"""If a cluster has more nodes than this, we assume that all last_man_standing windows expire together."""


class Move(NamedTuple):
    """A state transition.

    Each crashed node, network split and device failure counts as one fault. Repairs, restarts and timer
    expiry are not faults.
    """

    after: State
    faults: int
    event: Event


class Reach(enum.StrEnum):
    """The kinds of network change that a search explores."""

    ANY_NETWORK = "any change of the network"
    """The running nodes can be regrouped in any way."""
    BY_TWO = "partitions that split or merge two at a time, and single nodes that move"
    """A partition can split in two, partitions can merge, and one node can move to another partition."""


class Successors:
    """Enumerates the transitions between the states of one cluster.

    Args:
        cluster: The cluster to explore.
        operator: If True, assume that an operator might change the expected votes or cancel wait_for_all.
        reduce: If False, disable symmetry reduction and keep complete node states.
        cautious: If False, leave out unusual message orders and the device's premature decisions.
    """

    def __init__(
        self, cluster: HealthyCluster, *, operator: bool = False, reduce: bool = True, cautious: bool = True
    ) -> None:
        if operator and cluster.rules.tie_breaker is not TieBreaker.NONE:
            # When an operator runs a command, votequorum recalculates quorum even though the membership
            # hasn't changed, and the tie breaker logic looks at the previous membership. Reduced states don't
            # include the previous membership, so we have to use complete states.
            reduce = False
        self.cluster = cluster
        self.device = cluster.device
        self.cautious = cautious
        self.partitions = PartitionCache(cluster.config, reduced=reduce, any_order=cautious)
        special_nodes = self.device.special_nodes if self.device else ()
        self._node_count = len(cluster.config.nodes)
        # With a fixed message order, it matters which of two similar nodes fails.
        is_symmetric = reduce and (cautious or self._node_count > MAX_SMALL_CLUSTER)
        self.symmetry = Symmetry(self.partitions, special_nodes=special_nodes, enabled=is_symmetric)

        if self._node_count <= MAX_SMALL_CLUSTER:
            self.reach = Reach.ANY_NETWORK
            self._max_crashes = self._node_count
        else:
            self.reach = Reach.BY_TWO
            self._max_crashes = _MAX_SIMULTANEOUS_CRASHES
        self.windows_in_order = self._node_count <= _MAX_NODES_WITH_ORDERED_WINDOWS

        self._generators = [
            self._crashes,
            self._power_cut,
            self._node_starts,
            self._window_expiry,
            self._network_changes,
        ]
        if cluster.rules.config.allow_downscale:
            self._generators.append(self._clean_shutdowns)
        if self.device is not None:
            self._generators.append(self._device_events)
        if operator:
            self._generators += [self._wait_for_all_cancellations, self._expected_votes_changes]

    def moves(self, state: State) -> Iterator[Move]:
        """Yield all transitions from a state. Different events may lead to the same state."""
        current = _Transitions(self, state)
        for generator in self._generators:
            yield from generator(current)

    def initial_states(self) -> Iterator[State]:
        """Yield the states in which all nodes are up and connected, and no timer is running."""
        for state in _Transitions(self, State(())).regroup((self.cluster.nodeids,)):
            while moves := list(self._window_expiry(_Transitions(self, state))):
                state = moves[0].after
            yield state

    def omissions(self, faults: int | None) -> list[str]:
        """Describe the cases that the search omits even if it runs to completion.

        `faults` is the maximum number of faults in a scenario, or None if there is no limit.
        """
        omitted = []
        if self.reach is Reach.BY_TWO:
            omitted.append("network changes other than a single split, merge or node move")
            if faults is None or faults > _MAX_SIMULTANEOUS_CRASHES:
                omitted.append(
                    f"more than {_MAX_SIMULTANEOUS_CRASHES} nodes of a partition crashing simultaneously"
                )
        if self.cluster.rules.config.last_man_standing and not self.windows_in_order:
            omitted.append("last_man_standing windows that expire at different times")
        if not self.symmetry.is_exact:
            omitted.append("some of the orders in which the nodes can exchange messages")
        return omitted

    # Nodes

    def _crashes(self, current: _Transitions) -> Iterator[Move]:
        for index, partition in enumerate(current.state.parts):
            for crashed in distinct_subsets(self.symmetry.interchangeable(partition), self._max_crashes):
                if not crashed:
                    continue
                survivors = set(partition.members).difference(crashed)
                groups = normalize([*current.groups[:index], survivors, *current.groups[index + 1 :]])
                for after in current.regroup(groups):
                    yield Move(after, len(crashed), events.Crash(crashed))

    def _power_cut(self, current: _Transitions) -> Iterator[Move]:
        if current.state.parts:
            yield Move(State((), current.state.device_works), 1, events.PowerCut())

    def _node_starts(self, current: _Transitions) -> Iterator[Move]:
        groups = current.groups
        running = set(chain.from_iterable(groups))
        down = [nodeid for nodeid in self.cluster.nodeids if nodeid not in running]
        for nodeid, *_ in self.symmetry.interchangeable_when_down(down):
            for index, group in enumerate(groups):
                joined = normalize([*groups[:index], (*group, nodeid), *groups[index + 1 :]])
                for after in current.regroup(joined):
                    yield Move(after, 0, events.Start(nodeid, group))
            # The node can also start in a partition of its own. That counts as a fault if there is
            # currently exactly one partition.
            faults = 1 if len(groups) == 1 else 0
            for after in current.regroup(normalize([*groups, (nodeid,)])):
                yield Move(after, faults, events.Start(nodeid, ()))

    def _clean_shutdowns(self, current: _Transitions) -> Iterator[Move]:
        for index, partition in enumerate(current.state.parts):
            if len(partition.members) == 1:
                continue
            for nodeid, *_ in self.symmetry.interchangeable(partition):
                yield Move(current.apply(index, Cluster.leave, nodeid), 0, events.Leave((nodeid,)))

    def _window_expiry(self, current: _Transitions) -> Iterator[Move]:
        expired: list[int] = []
        partitions = list(current.state.parts)
        for index, partition in enumerate(current.state.parts):
            if 0 in partition.timers:
                expired.extend(node.nodeid for node in partition.nodes if node.timer == 0)
                partitions[index] = self.partitions.apply(partition, Workbench.fire_first)
        if expired:
            after = current.new_state(partitions, current.state.device_works)
            yield Move(after, 0, events.Window(tuple(sorted(expired))))

    # The network

    def _network_changes(self, current: _Transitions) -> Iterator[Move]:
        classes = self._node_classes(current.state)
        for groups, heals in regroupings(current.groups, classes, self.reach is Reach.BY_TWO):
            faults = 0 if heals else 1
            for after in current.regroup(groups):
                yield Move(after, faults, events.Network(groups, heals))

    def _node_classes(self, state: State) -> NodeClasses:
        """Group the running nodes into classes of interchangeable nodes.

        Nodes in different partitions can only share a class if each of them is alone in its partition.
        """
        if self.symmetry.is_trivial:
            running = chain.from_iterable(partition.members for partition in state.parts)
            return tuple((nodeid,) for nodeid in running)
        classes: list[Group] = []
        isolated_by_shape: dict[int, Group] = {}
        for partition in state.parts:
            if len(partition.members) > 1:
                classes.extend(self.symmetry.interchangeable(partition))
            else:
                shape = self.symmetry.shape(partition)
                isolated_by_shape[shape] = isolated_by_shape.get(shape, ()) + partition.members
        return (*classes, *isolated_by_shape.values())

    # The quorum device and the operator

    def _device_events(self, current: _Transitions) -> Iterator[Move]:
        assert self.device is not None
        works = current.state.device_works
        groups = current.groups
        for voted_for in self.device.spontaneous_changes(groups, works, current.voted_for):
            for after in current.regroup_with_vote(groups, voted_for, works):
                yield Move(after, 0, events.Votes(tuple(sorted(voted_for))))
        if not self.device.is_qnetd:
            return
        if works:
            for voted_for in self.device.choices(groups, False, current.voted_for, groups):
                for after in current.regroup_with_vote(groups, voted_for, device_works=False):
                    yield Move(after, 1, events.DeviceFails())
        else:
            for voted_for in self.device.choices(groups, True, current.voted_for):
                for after in current.regroup_with_vote(groups, voted_for, device_works=True):
                    yield Move(after, 0, events.DeviceReturns(tuple(sorted(voted_for))))

    def _wait_for_all_cancellations(self, current: _Transitions) -> Iterator[Move]:
        for index, partition in enumerate(current.state.parts):
            if partition.waiting_for_all:
                after = current.apply(index, Cluster.cancel_wait_for_all, partition.members[0])
                yield Move(after, 0, events.CancelWaitForAll(partition.members))

    def _expected_votes_changes(self, current: _Transitions) -> Iterator[Move]:
        for index, partition in enumerate(current.state.parts):
            for nodeid, *_ in self.symmetry.interchangeable(partition):
                for votes in self._expected_votes_choices(partition, nodeid):
                    after = current.apply(index, set_expected, nodeid, votes)
                    yield Move(after, 0, events.ExpectedVotes(nodeid, votes))

    def _expected_votes_choices(self, partition: Partition, nodeid: int) -> list[int]:
        """Return the values to try. They include the lowest that votequorum accepts: the votes present."""
        present = sum(self.cluster.config.node(member).votes for member in partition.members)
        if nodeid in partition.voted_for:
            present += self.cluster.rules.device_votes or 0
        return sorted({*range(1, self._node_count + 1), max(1, present)})


class _Transitions:
    """Computes the successors of a single state."""

    def __init__(self, successors: Successors, state: State) -> None:
        self.state = state
        self.groups: Groups = tuple([partition.members for partition in state.parts])
        self._cache = successors.partitions
        self._device = successors.device
        self._cautious = successors.cautious
        self._windows_in_order = successors.windows_in_order
        nodes = chain.from_iterable(partition.nodes for partition in state.parts)
        self._nodes = {node.nodeid: node for node in nodes}

    @cached_property
    def voted_for(self) -> frozenset[int]:
        """The nodes that currently have the device's vote."""
        return frozenset(chain.from_iterable(partition.voted_for for partition in self.state.parts))

    def regroup(self, groups: Groups) -> Iterator[State]:
        """Yield the states that can result when the nodes are divided into `groups`. Unlisted nodes are down.

        There can be several results if the device could vote in more than one way, or if the order of
        messages matters.
        """
        works = self.state.device_works
        if self._device is None:
            yield from self.regroup_with_vote(groups, None, works)
            return
        choices = list(self._device.choices(groups, works, self.voted_for, self.groups))
        if works and self._cautious:
            choices.extend(self._device.premature_choices(groups, self.voted_for, self.groups))
        for voted_for in dict.fromkeys(choices):
            yield from self.regroup_with_vote(groups, voted_for, works)

    def regroup_with_vote(
        self, groups: Groups, voted_for: frozenset[int] | None, device_works: bool
    ) -> Iterator[State]:
        """Like `regroup`, but assume that the device votes for the nodes in `voted_for`."""
        alternatives = [self._possible_partitions(group, voted_for) for group in groups]
        for partitions in product(*alternatives):
            yield self.new_state(partitions, device_works)

    def apply(self, index: int, change: Callable[..., object], *args: object) -> State:
        """Return the state after `change(cluster, *args)` is applied to the partition at `index`."""
        partitions = list(self.state.parts)
        partitions[index] = self._cache.apply(partitions[index], change, *args)
        partitions.sort(key=lambda partition: partition.members)
        return self.new_state(partitions, self.state.device_works)

    def new_state(self, partitions: Sequence[Partition], device_works: bool) -> State:
        """Create a `State`, renumbering the running timers so that the next one to expire is number 0."""
        return State(
            self._cache.renumber_timers(tuple(partitions), in_order=self._windows_in_order), device_works
        )

    def _possible_partitions(self, group: Group, voted_for: frozenset[int] | None) -> tuple[Partition, ...]:
        if voted_for is not None:
            voted_for = voted_for.intersection(group)
        if group not in self.groups:
            nodes = [self._nodes.get(nodeid) or self._cache.started_node(nodeid) for nodeid in group]
            return self._cache.form_ring(tuple(nodes), voted_for)
        # The membership is unchanged, so only the device's vote can differ.
        existing = self.state.parts[self.groups.index(group)]
        if voted_for is None or voted_for == frozenset(existing.voted_for):
            return (existing,)
        return (self._cache.apply(existing, poll_devices, voted_for),)
