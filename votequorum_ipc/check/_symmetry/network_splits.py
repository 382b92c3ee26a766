"""Enumerate the ways in which a network change can regroup the running nodes.

Some nodes are interchangeable (see `Symmetry.interchangeable`). Two regroupings are equivalent if their
partitions have the same number of nodes from each class of interchangeable nodes. If several regroupings are
equivalent, we only return one. The result depends only on the partitions and the classes, so it is cached.

For a small cluster, we try every possible regrouping. For a large cluster, we only try *simple* changes: one
partition splits in two, two partitions merge, all partitions merge, or a single node moves.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from functools import cache, lru_cache
from itertools import chain, combinations

from ..devices import Groups
from ..events import Group

NodeClasses = tuple[Group, ...]
"""Groups of interchangeable nodes."""

Regrouping = tuple[Groups, bool]
"""A `(partitions, heals)` tuple. `heals` is True if partitions were merged and none were split."""


@lru_cache(4096)
def regroupings(groups: Groups, classes: NodeClasses, simple_only: bool) -> tuple[Regrouping, ...]:
    """Return the distinct ways to regroup the nodes, given their current partitions in `groups`."""
    candidates: Iterable[Groups]
    if simple_only:
        candidates = map(normalize, _simple_changes(groups, classes))
    else:
        candidates = _set_partitions(tuple(sorted(chain.from_iterable(groups))))

    class_of: dict[int, int] = {}
    for index, members in enumerate(classes):
        class_of.update(dict.fromkeys(members, index))

    distinct: dict[Groups, Regrouping] = {}
    for candidate in candidates:
        signature = normalize([class_of[nodeid] for nodeid in group] for group in candidate)
        if candidate != groups and signature not in distinct:
            distinct[signature] = (candidate, _only_merges(groups, candidate))
    return tuple(distinct.values())


def distinct_subsets(classes: NodeClasses, max_size: int | None = None) -> Iterator[Group]:
    """Yield subsets of the nodes, starting with the empty set. Equivalent subsets only appear once."""
    sizes = [len(members) for members in classes]
    if max_size is None:
        max_size = sum(sizes)
    for counts in _count_vectors(sizes, max_size):
        subset: list[int] = []
        for members, count in zip(classes, counts, strict=True):
            subset.extend(members[:count])
        yield tuple(sorted(subset))


def normalize(groups: Iterable[Collection[int]]) -> Groups:
    """Sort the nodes in each group, drop empty groups, and sort the groups."""
    return tuple(sorted([tuple(sorted(group)) for group in groups if group]))


def _only_merges(before: Groups, after: Groups) -> bool:
    for group in map(set, before):
        if not any(group.issubset(target) for target in after):
            return False
    return True


def _count_vectors(sizes: list[int], max_total: int) -> Iterator[tuple[int, ...]]:
    """Yield every tuple `counts` such that `counts[i] <= sizes[i]` and `sum(counts) <= max_total`."""
    if not sizes:
        yield ()
        return
    for count in range(min(sizes[0], max_total) + 1):
        for rest in _count_vectors(sizes[1:], max_total - count):
            yield (count, *rest)


def _simple_changes(groups: Groups, classes: NodeClasses) -> Iterator[list[Group]]:
    for group in groups:
        others = [other for other in groups if other != group]
        local_classes = tuple(tuple(nodeid for nodeid in members if nodeid in group) for members in classes)
        for leaving in distinct_subsets(local_classes):
            staying = tuple(nodeid for nodeid in group if nodeid not in leaving)
            if leaving and staying:
                yield [*others, leaving, staying]
            if len(leaving) == 1:
                for target in others:
                    unaffected = [other for other in others if other != target]
                    yield [*unaffected, staying, target + leaving]
    for first, second in combinations(groups, 2):
        unaffected = [group for group in groups if group not in (first, second)]
        yield [*unaffected, first + second]
    if len(groups) > 2:
        yield [tuple(chain.from_iterable(groups))]


@cache
def _set_partitions(nodeids: Group) -> tuple[Groups, ...]:
    """Return every way to divide the nodes into nonempty groups."""
    if not nodeids:
        return ((),)
    first = nodeids[0]
    results: list[Groups] = []
    for groups in _set_partitions(nodeids[1:]):
        results.append(((first,), *groups))
        for index, group in enumerate(groups):
            results.append(((first, *group), *groups[:index], *groups[index + 1 :]))
    return tuple(sorted(map(normalize, results)))
