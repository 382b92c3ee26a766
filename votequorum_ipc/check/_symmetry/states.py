"""Cluster states and symmetry reduction.

Two nodes are interchangeable if they have the same votes and no rule depends on their ids. The *shape* of a
partition describes its members without their ids, and states that consist of the same shapes are equivalent.

With any quorum option enabled, the order in which the members of a ring send their messages can affect the
result. Strictly speaking, no two nodes are interchangeable in that case, so we turn off symmetry reduction if
the cluster is small. A larger cluster has too many states to search without the reduction, so we apply it
anyway. The search is then no longer exhaustive (see `Symmetry.is_exact`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from ...cluster import TieBreaker
from ..partitions import Partition, PartitionCache

_MAX_UNREDUCED_NODES: Final = 4
"""The size of the largest cluster that we search without symmetry reduction when message order matters."""

_MAX_UNREDUCED_NODES_WITH_TIE_BREAKER: Final = 6
"""Like `_MAX_UNREDUCED_NODES`, but for clusters that break ties by the lowest or highest node id.

In such a cluster, any node can become the tie breaker, depending on which other nodes are present.
"""

Identity = tuple[tuple[object, ...], bool]
"""A hashable key for a state. Equivalent states have the same key."""


class State(NamedTuple):
    """A state of the cluster.

    The partitions are sorted by their first member. A node that is not in any partition is down.
    """

    parts: tuple[Partition, ...]
    device_works: bool = True


class Symmetry:
    """Determines which nodes are interchangeable and which states are equivalent.

    Args:
        partitions: The cluster's partition cache. We only use its configuration and rules.
        special_nodes: Extra nodes to treat as unique, such as the quorum device's tie breaker. You don't need
            to list the nodes that are special to votequorum itself.
        enabled: If False, no two nodes are interchangeable.

    Attributes:
        is_trivial: True if no two nodes are interchangeable.
        is_exact: True if symmetry reduction cannot hide any behavior.
    """

    def __init__(
        self, partitions: PartitionCache, *, special_nodes: Iterable[int] = (), enabled: bool = True
    ) -> None:
        rules = partitions.rules
        order_matters = bool(rules.flags) or rules.expected_votes_tracking or rules.has_device
        if order_matters and len(partitions.config.nodes) <= _MAX_UNREDUCED_NODES:
            enabled = False
        self._class_of = _classify_nodes(partitions, set(special_nodes), enabled)
        self.is_trivial = len(set(self._class_of.values())) == len(self._class_of)
        self.is_exact = self.is_trivial or not order_matters
        self._shape_numbers: dict[tuple[Any, ...], int] = {}
        self._shape_cache: dict[Partition, int] = {}

    def identity(self, state: State) -> Identity:
        """Return a hashable key for `state`. Equivalent states get the same key."""
        if self.is_trivial:
            return state
        return tuple(sorted(map(self.shape, state.parts))), state.device_works

    def shape(self, partition: Partition) -> int:
        """Return a number that identifies the partition's shape. Equivalent partitions get the same one."""
        if partition not in self._shape_cache:
            signatures = tuple(sorted(self._signatures(partition)))
            number = self._shape_numbers.setdefault(signatures, len(self._shape_numbers))
            self._shape_cache[partition] = number
        return self._shape_cache[partition]

    def interchangeable(self, partition: Partition) -> tuple[tuple[int, ...], ...]:
        """Group the members of a partition into classes of interchangeable nodes."""
        classes: dict[object, list[int]] = {}
        for nodeid, signature in zip(partition.members, self._signatures(partition), strict=True):
            classes.setdefault(signature, []).append(nodeid)
        return tuple(map(tuple, classes.values()))

    def interchangeable_when_down(self, nodeids: Iterable[int]) -> list[tuple[int, ...]]:
        """Like `interchangeable`, but for nodes that are down."""
        classes: dict[object, list[int]] = {}
        for nodeid in nodeids:
            classes.setdefault(self._class_of[nodeid], []).append(nodeid)
        return list(map(tuple, classes.values()))

    def _signatures(self, partition: Partition) -> list[tuple[Any, ...]]:
        """Return a signature for each member of a partition. The signatures don't contain node ids."""
        rows = [node.snapshot.row for node in partition.nodes]
        signatures = []
        for index, node in enumerate(partition.nodes):
            own_entry = rows[index][index]
            view_of_others = tuple(sorted(rows[index]))
            view_by_others = tuple(sorted(row[index] for row in rows))
            local_state = node.snapshot._replace(row=())
            node_class = self._class_of[node.nodeid]
            signatures.append(
                (node_class, node.timer, own_entry, view_of_others, view_by_others, local_state)
            )
        return signatures


def _classify_nodes(
    partitions: PartitionCache, special_nodes: set[int], enabled: bool
) -> dict[int, tuple[int, int]]:
    """Return each node's equivalence class. Nodes in the same class are interchangeable."""
    config = partitions.config
    rules = partitions.rules
    unique = special_nodes.union(rules.tie_breaker_nodes)
    if rules.tie_breaker is TieBreaker.LIST:
        # Even when the tie breaker is configured as a list, last_man_standing still looks at the lowest
        # node id.
        compares_ids = rules.config.last_man_standing
    else:
        compares_ids = rules.tie_breaker is not TieBreaker.NONE
    if compares_ids:
        unique.update([min(config.nodeids), max(config.nodeids)])
        if len(config.nodes) <= _MAX_UNREDUCED_NODES_WITH_TIE_BREAKER:
            enabled = False
    if not enabled:
        unique.update(config.nodeids)

    classes = {}
    for node in config.nodes:
        identity = node.nodeid if node.nodeid in unique else 0
        classes[node.nodeid] = (node.votes, identity)
    return classes
