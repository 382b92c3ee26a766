"""Estimate how much of the time a cluster is quorate, given how likely each of its components is to be down.

The components are nodes, sites, links and the quorum device. We start from a healthy cluster and assume that
all failures happen at the same time. The result of these failures is called a *situation*: it records which
nodes are still running, and which of them are connected. If two situations are identical except that
interchangeable nodes have swapped places, we treat them as the same situation.

To compute the probability of each situation, we divide the cluster into *areas*: one per site, or one per
node if there are no sites. We start with the possible outcomes for the first area, combine them with the
outcomes for the second area, and so on. Whenever the number of situations gets too large, we continue with a
random sample of them. In that case the result is approximate, so we also report its standard error.
"""

from __future__ import annotations

import random
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import islice
from math import log10, sqrt
from typing import Final

from ...cluster import ClusterConfig
from .._configuration.quorum_calculator import HealthyCluster
from .._symmetry.network_splits import normalize
from .._verdicts.doubts import doubts
from ..devices import DeviceKind
from ..failures import FailureAnalysis, validate_sites
from ..properties import SPLIT_BRAIN

MINUTES_PER_YEAR: Final = 365.25 * 24 * 60

_MAX_SITUATIONS: Final = 40_000
"""The maximum number of situations that we keep track of. If there are more, we take a random sample.

If only nodes can fail, it takes more than 15 nodes to reach this limit.
"""

_SAMPLE_SIZE: Final = 4000

_Counts = tuple[int, ...]
"""The number of nodes from each class of interchangeable nodes."""

_Situation = tuple[_Counts, ...]
"""The node counts for each partition. The main partition comes first, followed by any isolated areas."""

_AreaOutcome = tuple[_Counts, bool, float]
"""One possible state of an area.

The tuple holds the counts of running nodes, whether the area is isolated, and the probability of this state.
"""


def unavailability(mtbf: float, mttr: float) -> float:
    """Convert a mean time between failures and a mean time to repair into a probability of being down."""
    return mttr / (mtbf + mttr)


@dataclass(frozen=True)
class FailureProbabilities:
    """The probability that each component is down at a given moment. Failures are independent.

    Attributes:
        node: The probability that a node is down.
        device: The probability that the quorum device is down.
        site: The probability that a site is down. A site failure stops all of the site's nodes.
        link: The probability that a link is down. A link failure isolates a site or, if there are no sites,
            a node. Isolated nodes keep running.
        nodes: Overrides for `node`, by node id.
        sites: Overrides for `site`, by site number (starting at 1).
        links: Overrides for `link`, by site number or node id.
    """

    node: float = 0.0
    device: float = 0.0
    site: float = 0.0
    link: float = 0.0
    nodes: Mapping[int, float] = field(default_factory=dict)
    sites: Mapping[int, float] = field(default_factory=dict)
    links: Mapping[int, float] = field(default_factory=dict)


@dataclass(frozen=True)
class Availability:
    """How much of the time a cluster is quorate.

    Attributes:
        probability: The probability that exactly one partition is quorate.
        split_brain: The probability that more than one partition is quorate. None if the model finds no
            split brain, but heuristics or a loopback `net.host` might turn a split into one.
        error: The standard error of both probabilities, or 0 if they are exact.
    """

    probability: float
    split_brain: float | None
    error: float

    @property
    def nines(self) -> float:
        """The availability as a number of nines, such as 3 for 0.999."""
        return -log10(max(1 - self.probability, 1e-15))

    @property
    def minutes_a_year(self) -> float:
        """The expected downtime in minutes per year. This includes time spent in a split brain."""
        return (1 - self.probability) * MINUTES_PER_YEAR

    def __str__(self) -> str:
        text = f"quorum with probability {self.probability:.6f}"
        if self.error:
            text += f" (standard error {self.error:.2g})"
        text += f", {self.nines:.1f} nines, {self.minutes_a_year:.0f} minutes of downtime per year"
        if self.split_brain is None:
            text += "; split brain is not settled, and not counted as downtime"
        elif self.split_brain > 0:
            text += f"; split brain with probability {self.split_brain:.2g}"
        return text


class Estimate:
    """Estimates a cluster's availability from the failure probabilities of its components.

    Args:
        config: The cluster's configuration.
        probabilities: The probability that each component is down.
        device: How the quorum device votes. See `check` for details.
        sites: The node ids at each site.
        absent: The ids of nodes on which corosync never starts.

    Attributes:
        availability: How much of the time the cluster is quorate.

    Raises:
        ValueError: If `sites` is given but does not list every node exactly once.
    """

    def __init__(
        self,
        config: ClusterConfig,
        probabilities: FailureProbabilities,
        *,
        device: DeviceKind | None = None,
        sites: Sequence[Sequence[int]] = (),
        absent: Collection[int] = (),
    ) -> None:
        validate_sites(config.nodeids, sites)
        cluster = HealthyCluster(config, device, absent)
        self._analysis = FailureAnalysis(cluster)
        self._classes = cluster.node_classes()
        self._may_vote_twice = SPLIT_BRAIN.name in doubts(cluster)
        self._has_sites = bool(sites)
        self._areas: dict[int, Sequence[int]]
        if sites:
            self._areas = dict(enumerate(sites, 1))
        else:
            self._areas = {nodeid: (nodeid,) for nodeid in cluster.nodeids}
        # `at_node_probability` evaluates the same situations repeatedly.
        self._count_quorate = cache(self._count_quorate_uncached)
        self.probabilities = probabilities
        self.availability = self._compute(probabilities)

    def at_node_probability(self, node: float) -> Availability:
        """Recompute the availability, using `node` as the probability that a node is down."""
        return self._compute(replace(self.probabilities, node=node))

    def _compute(self, probabilities: FailureProbabilities) -> Availability:
        areas = [self._area_outcomes(number, probabilities) for number in self._areas]
        situations, samplings = _combine(areas, len(self._classes))
        device_cases = {False: 1.0}
        if self._analysis.has_device:
            device_cases = {False: 1 - probabilities.device, True: probabilities.device}

        quorum = 0.0
        split_brain = 0.0
        for situation, probability in situations.items():
            for device_fails, device_probability in device_cases.items():
                quorate = self._count_quorate(situation, device_fails)
                if quorate == 1:
                    quorum += probability * device_probability
                elif quorate > 1:
                    split_brain += probability * device_probability
        # If the sample happens to contain no outage, its variance is zero. We apply a lower bound so that
        # the result doesn't appear to be exact.
        variance = max(quorum * (1 - quorum), 1 / _SAMPLE_SIZE)
        error = sqrt(samplings * variance / _SAMPLE_SIZE)
        if self._may_vote_twice and not split_brain and any(map(_is_split, situations)):
            return Availability(quorum, None, error)
        return Availability(quorum, split_brain, error)

    def _area_outcomes(self, number: int, probabilities: FailureProbabilities) -> list[_AreaOutcome]:
        """Return the possible outcomes for one area. Outcomes with zero probability are left out."""
        link_down = probabilities.links.get(number, probabilities.link)
        site_down = 0.0
        if self._has_sites:
            site_down = probabilities.sites.get(number, probabilities.site)
        outcomes = []
        for counts, probability in self._running_nodes(self._areas[number], probabilities).items():
            outcomes.append((counts, False, probability * (1 - link_down) * (1 - site_down)))
            outcomes.append((counts, True, probability * link_down * (1 - site_down)))
        outcomes.append(((0,) * len(self._classes), False, site_down))
        return [(counts, isolated, probability) for counts, isolated, probability in outcomes if probability]

    def _running_nodes(
        self, nodeids: Sequence[int], probabilities: FailureProbabilities
    ) -> dict[_Counts, float]:
        """Return the probability distribution of the number of running nodes in each class.

        Only the nodes in `nodeids` are counted.
        """
        distribution = {(0,) * len(self._classes): 1.0}
        for nodeid in nodeids:
            down = probabilities.nodes.get(nodeid, probabilities.node)
            this_node = tuple(int(nodeid in members) for members in self._classes)
            extended: dict[_Counts, float] = defaultdict(float)
            for counts, probability in distribution.items():
                extended[counts] += probability * down
                extended[_add_counts(counts, this_node)] += probability * (1 - down)
            distribution = extended
        return distribution

    def _count_quorate_uncached(self, situation: _Situation, device_fails: bool) -> int:
        # Nodes in the same class are interchangeable, so it doesn't matter which of them we pick.
        unassigned = [iter(members) for members in self._classes]
        groups = []
        for counts in situation:
            group: list[int] = []
            for nodeids, count in zip(unassigned, counts, strict=True):
                group.extend(islice(nodeids, count))
            groups.append(group)
        return self._analysis.count_quorate(normalize(groups), device_fails=device_fails)


def _combine(areas: Iterable[list[_AreaOutcome]], class_count: int) -> tuple[dict[_Situation, float], int]:
    """Combine the outcomes of the individual areas into a probability distribution for the whole cluster.

    Returns:
        A (distribution, samplings) pair. `samplings` counts how many times the distribution grew too large
        and had to be replaced with a random sample.
    """
    distribution: dict[_Situation, float] = {((0,) * class_count,): 1.0}
    samplings = 0
    rng = random.Random(0)
    for outcomes in areas:
        extended: dict[_Situation, float] = defaultdict(float)
        for situation, probability in distribution.items():
            for counts, isolated, area_probability in outcomes:
                extended[_add_area(situation, counts, isolated)] += probability * area_probability
        distribution = extended
        if len(distribution) > _MAX_SITUATIONS:
            samplings += 1
            sample = Counter(rng.choices(list(distribution), list(distribution.values()), k=_SAMPLE_SIZE))
            distribution = {situation: count / _SAMPLE_SIZE for situation, count in sample.items()}
    return distribution, samplings


def _is_split(situation: _Situation) -> bool:
    return sum(any(counts) for counts in situation) > 1


def _add_area(situation: _Situation, counts: _Counts, isolated: bool) -> _Situation:
    if not any(counts):
        return situation
    connected, *isolated_areas = situation
    if isolated:
        return (connected, *sorted([*isolated_areas, counts]))
    return (_add_counts(connected, counts), *isolated_areas)


def _add_counts(first: _Counts, second: _Counts) -> _Counts:
    return tuple(map(sum, zip(first, second, strict=True)))
