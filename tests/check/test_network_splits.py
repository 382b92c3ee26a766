"""The network changes that the search tries in a large cluster."""

from __future__ import annotations

from itertools import product

import pytest

from votequorum_ipc.check._symmetry.network_splits import regroupings

NODES = (1, 2, 3, 4, 5)
STARTS = [((1, 2, 3, 4, 5),), ((1, 2, 3), (4, 5)), ((1, 2), (3, 4), (5,))]


def as_sets(groups):
    return frozenset(frozenset(group) for group in groups if group)


def all_networks():
    for labels in product(NODES, repeat=len(NODES)):
        yield as_sets([node for node in NODES if labels[node - 1] == label] for label in NODES)


def is_promised(before, after):
    """Reports promise "two-way splits, merges, and moves of one node between partitions"."""
    if before == after:
        return False
    splits_or_merges = sorted([len(before - after), len(after - before)]) == [1, 2]
    moves_one_node = len(before) == len(after) and any(
        as_sets(group - {node} for group in before) == as_sets(group - {node} for group in after)
        for node in NODES
    )
    return splits_or_merges or moves_one_node or len(after) == 1


@pytest.mark.parametrize("start", STARTS)
def test_simple_changes_match_the_report(start):
    classes = tuple((node,) for node in NODES)
    found = {as_sets(groups) for groups, _ in regroupings(start, classes, True)}
    assert found == {after for after in all_networks() if is_promised(as_sets(start), after)}


def test_equivalent_splits_are_tried_once():
    found = regroupings((NODES,), (NODES,), True)
    assert sorted(sorted(map(len, groups)) for groups, _ in found) == [[1, 4], [2, 3]]
