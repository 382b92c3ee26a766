"""Detect that symmetry reduction hides a custom property, because the property depends on node ids.

The search only tries one of several interchangeable nodes. So for each situation that it reaches, we also
evaluate the property with those nodes renamed. That doesn't run the model, so it is much cheaper than a
search without the reduction.

In a small cluster, we try every permutation. In a large one, we only rotate the ids. That puts each node in
each position, which is enough for a property that names one node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import cache, partial
from itertools import pairwise
from typing import Final, NamedTuple

from ..events import Group
from ..partitions import Side
from ..properties import Property, Situation
from ..successors import Successors

_MAX_PERMUTED_NODES: Final = 8
"""With this many nodes, trying every permutation already takes about as long as the search itself."""


class _Layout(NamedTuple):
    """The variable part of a `Situation`, as tuples that are fast to hash."""

    sides: tuple[tuple[Group, ...], ...]
    down: Group
    timers_run: bool
    device_works: bool


class NodeIdProbe:
    """Watches a search for one custom property.

    Attributes:
        watched: The property to pass to the search. It gives the same results as the original.
        hidden_example: The property's description of a situation that the search may have skipped, or None.
        is_complete: False if the cluster is too large to try every permutation.
    """

    def __init__(self, prop: Property, successors: Successors) -> None:
        self._cluster = successors.cluster
        classes = successors.symmetry.interchangeable_when_down(self._cluster.nodeids)
        cycles = [members for members in classes if len(members) > 1]
        self.is_complete = not cycles or len(self._cluster.nodeids) <= _MAX_PERMUTED_NODES
        if self.is_complete:
            # Together, a rotation and a swap of two neighbors produce every permutation.
            swaps = [members[:2] for members in cycles]
            renamings = [_rotation([cycle]) for cycle in cycles + swaps]
        else:
            renamings = [_rotation(cycles)]
        self._renamers = [cache(partial(_rename, new_ids)) for new_ids in renamings]
        self._seen: set[tuple[_Layout, ...]] = set()
        self._situation = cache(self._new_situation)

        self.hidden_example: str | None = None
        self.watched = prop
        if cycles:
            look_at_change = prop.look_at_change and partial(self._look, prop.look_at_change)
            self.watched = replace(prop, look=partial(self._look, prop.look), look_at_change=look_at_change)

    def _look(self, look: Callable[..., str | None], *situations: Situation) -> str | None:
        detail = look(*situations)
        if detail or self.hidden_example:
            return detail
        for layouts in self._unseen_variants(tuple(map(_layout, situations))):
            if example := look(*map(self._situation, layouts)):
                self.hidden_example = example
                break
        return None

    def _unseen_variants(self, original: tuple[_Layout, ...]) -> Iterable[tuple[_Layout, ...]]:
        self._seen.add(original)
        pending = [original]
        while pending:
            layouts = pending.pop()
            for rename in self._renamers:
                variant = tuple(map(rename, layouts))
                if variant not in self._seen:
                    self._seen.add(variant)
                    pending.append(variant)
                    yield variant

    def _new_situation(self, layout: _Layout) -> Situation:
        sides = tuple(Side(*groups) for groups in layout.sides)
        cluster = self._cluster
        return Situation(
            cluster.config, cluster.rules, sides, layout.down, layout.timers_run, layout.device_works
        )


def _layout(situation: Situation) -> _Layout:
    sides = [
        (side.members, side.quorate, side.waiting_for_all, side.voted_for) for side in situation.partitions
    ]
    return _Layout(tuple(sides), situation.down, situation.timers_run, situation.device_works)


def _rotation(cycles: Iterable[Sequence[int]]) -> dict[int, int]:
    """Map each node id to the next one in its cycle."""
    new_ids: dict[int, int] = {}
    for cycle in cycles:
        new_ids.update(pairwise([*cycle, cycle[0]]))
    return new_ids


def _rename(new_ids: dict[int, int], layout: _Layout) -> _Layout:
    def rename(group: Group) -> Group:
        return tuple(sorted(new_ids.get(nodeid, nodeid) for nodeid in group))

    sides = sorted(tuple(map(rename, side)) for side in layout.sides)
    return layout._replace(sides=tuple(sides), down=rename(layout.down))
