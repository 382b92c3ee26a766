"""Counterexamples from small clusters, scaled up to clusters that are too large to search.

With only four nodes, the search can show how certain options lead to a split brain or to flapping. The same
scenarios work in a large cluster if we replace individual nodes with groups of nodes. We run each scenario in
the model, and only report it if the problem actually occurs.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from math import inf

from ...cluster import Cluster, TieBreaker
from ...cluster.cluster import usually_speaks_first
from .._configuration.quorum_calculator import HealthyCluster
from .._symmetry.network_splits import normalize
from ..devices import Groups
from ..events import Network
from ..properties import Property, Situation
from ..scenario import MESSAGE_ORDER_NOTE, Story, expire_windows, observe


@dataclass(frozen=True)
class _Scenario:
    """A sequence of network splits.

    Attributes:
        splits: The partitions after each split.
        wait_for_windows: Whether the last_man_standing windows expire after each split.
        order_matters: Whether the result depends on which member of a ring sends its state first.
    """

    splits: tuple[Groups, ...]
    wait_for_windows: bool = False
    order_matters: bool = False


def try_known_scenarios(
    healthy: HealthyCluster, properties: Collection[Property], seconds: float | None = None
) -> dict[str, tuple[str, Story]]:
    """Run the known scenarios, stopping early if they take longer than `seconds`.

    Returns:
        A dict that maps property names to (description, counterexample) pairs. It only contains the
        properties for which we found a counterexample.
    """
    found: dict[str, tuple[str, Story]] = {}
    deadline = inf if seconds is None else time.monotonic() + seconds
    for scenario in _scenarios(healthy):
        remaining = [prop for prop in properties if prop.name not in found]
        if not remaining:
            break
        cluster = Cluster(healthy.config)
        cluster.up(*healthy.nodeids)
        story = [observe(cluster, None)]
        for groups in scenario.splits:
            if time.monotonic() > deadline:
                return found
            cluster.partition(*groups)
            story.append(observe(cluster, Network(groups, heals=False)))
            before = Situation.told(healthy, story[-2])
            after = Situation.told(healthy, story[-1])
            for prop in remaining:
                if detail := _evaluate(prop, before, after):
                    if scenario.order_matters:
                        detail += f"; {MESSAGE_ORDER_NOTE}"
                    found[prop.name] = (detail, tuple(story))
            if scenario.wait_for_windows:
                story.extend(expire_windows(cluster))
    return found


def _evaluate(prop: Property, before: Situation, after: Situation) -> str | None:
    if detail := prop.look(after):
        return detail
    if prop.look_at_change is not None:
        return prop.look_at_change(before, after)
    return None


def _scenarios(healthy: HealthyCluster) -> Iterator[_Scenario]:
    """Yield the scenarios that are worth trying for this cluster.

    The scenarios are designed for nodes with equal votes. If the votes differ, they might not trigger a
    problem.
    """
    nodeids = healthy.nodeids
    rules = healthy.rules
    if healthy.device is not None or len(nodeids) < len(healthy.config.nodes):
        return
    majority = len(nodeids) // 2 + 1
    majority_split = (nodeids[:majority], nodeids[majority:])

    if rules.tie_breaker in (TieBreaker.LOWEST, TieBreaker.HIGHEST):
        # Isolate the tie breaker, so that the other nodes choose a new one. Then split the cluster in half,
        # with the old tie breaker on one side and the new tie breaker on the other.
        first, second, *rest = sorted(nodeids, reverse=rules.tie_breaker is TieBreaker.HIGHEST)
        moved = len(nodeids) // 2 - 1
        isolation = normalize([(first,), (second, *rest)])
        halves = normalize([(first, *rest[:moved]), (second, *rest[moved:])])
        yield _Scenario((isolation, halves))
    if rules.config.last_man_standing:
        # After the first split, the majority lowers its expected votes. Then some of its nodes move over to
        # the minority partition.
        remaining = majority // 2 + 1
        yield _Scenario((majority_split, (nodeids[:remaining], nodeids[remaining:])), wait_for_windows=True)
    if rules.wait_for_all:
        # When a node is isolated, it sets its wait_for_all_status flag. When it then joins a majority, the
        # flag spreads to the other members, provided that the node is the last to send its state.
        members = nodeids[:majority]
        last_sender = members[usually_speaks_first(members) - 1]
        isolation = normalize([(last_sender,), set(nodeids) - {last_sender}])
        yield _Scenario((isolation, majority_split), order_matters=True)
