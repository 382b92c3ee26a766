"""Suggest configurations that survive a given kind of failure.

The candidates are the usual choices: plain majority voting, two_node, a quorum device, or additional nodes. A
candidate qualifies if it keeps quorum in all of the requested failure scenarios, whether the affected nodes
crash or become isolated. We then run the full check on each candidate that qualifies. We rank the suggestions
by how many problems they still have, and then by cost.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import combinations
from typing import Final

from ..._util.printing import pluralize
from ...cluster import ClusterConfig, DeviceConfig, NodeConfig
from ...cluster.options import quorum_lines
from .._configuration.quorum_calculator import HealthyCluster
from ..checker import check
from ..devices import DeviceKind
from ..events import Group
from ..failures import FailureAnalysis, validate_sites
from ..report import Reachability, Report
from ..search import MIN_SECONDS, Bounds, Progress, Stopped

_MAX_ADDED_NODES: Final = 3


class Goal(enum.StrEnum):
    """The kind of failure that a cluster must survive."""

    ANY_NODE = "any-node"
    ANY_2_NODES = "any-2-nodes"
    SITE = "site"


@dataclass(frozen=True)
class Requirement:
    """Describes the user's cluster and the failures that it must survive.

    Attributes:
        goal: The kind of failure to survive.
        nodeids: The nodes that the cluster already has.
        sites: The node ids at each site. When a site fails, all of its nodes fail together.

    Raises:
        ValueError: If there are too few nodes or sites, or a node does not belong to exactly one site.
    """

    goal: Goal
    nodeids: Group
    sites: tuple[Group, ...] = ()

    def __post_init__(self) -> None:
        if len(self.nodeids) < 2:
            raise ValueError(f"suggestions require at least two nodes, got {len(self.nodeids)}")
        validate_sites(self.nodeids, self.sites)
        if self.goal is Goal.SITE and len(self.sites) < 2:
            raise ValueError(f"surviving a site failure requires at least two sites, got {len(self.sites)}")

    @property
    def losses(self) -> list[Group]:
        """The sets of nodes whose failure the cluster must survive."""
        if self.goal is Goal.SITE:
            return list(self.sites)
        count = 1 if self.goal is Goal.ANY_NODE else 2
        return list(combinations(self.nodeids, count))

    def __str__(self) -> str:
        cluster = f"a cluster of {len(self.nodeids)} nodes"
        if self.goal is Goal.SITE:
            sites = " | ".join(" ".join(map(str, site)) for site in self.sites)
            return f"{cluster} at {len(self.sites)} sites ({sites}) that survives the loss of any one site"
        if self.goal is Goal.ANY_NODE:
            return f"{cluster} that survives the loss of any one node"
        return f"{cluster} that survives the simultaneous loss of any two nodes"


@dataclass
class Suggestion:
    """A candidate configuration.

    Attributes:
        name: A short name that identifies the suggestion in the output.
        config: The suggested configuration.
        price: A rough measure of how expensive the configuration is to set up, which we use to rank
            configurations that are equally safe. Enabling an option costs about 1, and adding a machine costs
            about 10.
        prerequisites: A description of what the configuration requires.
        device: The algorithm of the quorum device, if there is one.
        nodeids_to_add: The ids of the nodes that would have to be added to the cluster.
        report: The result of checking the configuration. Set by `suggestions`.
    """

    name: str
    config: ClusterConfig
    price: int
    prerequisites: str
    device: DeviceKind | None = None
    nodeids_to_add: Group = ()
    report: Report = field(init=False)

    def analyze(self) -> FailureAnalysis:
        return FailureAnalysis(HealthyCluster(self.config, self.device))

    @property
    def without_device(self) -> int | None:
        """The number of node failures tolerated while the device is down.

        None if there is no device. -1 if the cluster loses quorum as soon as the device fails.
        """
        if self.device is None:
            return None
        return self.analyze().tolerated(device_fails=True)

    @property
    def costs(self) -> list[str]:
        """The prerequisites and limitations of this configuration, as human-readable strings."""
        costs = [self.prerequisites]
        if (tolerated := self.without_device) is not None:
            costs.append(_describe_device_outage(tolerated))
        node_count = len(self.config.nodes)
        needed = min(map(len, self.report.cold_start), default=node_count)
        costs.append(f"after a power outage, quorum requires {needed} of the {node_count} nodes to be up")
        return costs


def _describe_device_outage(tolerated: int) -> str:
    if tolerated < 0:
        return "quorum is lost if the device fails"
    if tolerated == 0:
        return "while the device is down, the cluster cannot survive a node failure"
    if tolerated == 1:
        return "while the device is down, the cluster can survive one node failure"
    return f"while the device is down, the cluster can survive {tolerated} node failures"


def suggestions(
    requirement: Requirement, *, seconds: float, progress: Callable[[str, Progress], None] | None = None
) -> list[Suggestion]:
    """Return the configurations that meet a requirement, best first.

    A `KeyboardInterrupt` stops the current search and skips the remaining candidates.

    Args:
        requirement: The nodes, and the failures that they must survive.
        seconds: The overall time limit, which is shared by all of the searches.
        progress: Called periodically with the current candidate's name and a `Progress` object.
    """
    checked: list[Suggestion] = []
    deadline = time.monotonic() + seconds
    for candidate in _candidates(requirement):
        candidate.report = check(
            candidate.config,
            device=candidate.device,
            bounds=Bounds(seconds=max(MIN_SECONDS, deadline - time.monotonic())),
            progress=None if progress is None else partial(progress, candidate.name),
        )
        checked.append(candidate)
        if candidate.report.effort.stopped is Stopped.INTERRUPTED:
            break
    return sorted(checked, key=_rank)


def quorum_section(suggestion: Suggestion) -> str:
    """Return the `quorum` section for corosync.conf. The device's host name is a placeholder."""
    lines = quorum_lines(suggestion.config)
    if suggestion.device:
        net_section = [
            "        net {",
            "            host: qnetd.example.com",
            f"            algorithm: {suggestion.device}",
            "        }",
        ]
        # The last two lines close the device and quorum sections.
        lines = lines[:-2] + net_section + lines[-2:]
    return "\n".join(lines) + "\n"


def _candidates(requirement: Requirement) -> Iterator[Suggestion]:
    """Yield the configurations that survive the required failures."""
    for candidate in _with_existing_nodes(requirement):
        if _meets(requirement, candidate):
            yield candidate
    # Find the smallest number of extra nodes that meets the requirement with plain majority voting. If that
    # number is zero, we've already yielded the configuration above.
    for count in range(_MAX_ADDED_NODES + 1):
        candidate = _with_added_nodes(requirement, count)
        if _meets(requirement, candidate):
            if count > 0:
                yield candidate
            return


def _with_existing_nodes(requirement: Requirement) -> Iterator[Suggestion]:
    plain = ClusterConfig.of(requirement.nodeids)
    node_count = len(requirement.nodeids)
    location = "at another site" if requirement.goal is Goal.SITE else "outside the cluster"
    needs_qnetd = f"needs a machine for corosync-qnetd {location}"
    yield Suggestion("votes alone", plain, 0, "needs no additional machines")
    if node_count == 2:
        needs_fencing = "requires reliable fencing, because both nodes stay quorate if they lose contact"
        yield Suggestion("two_node", replace(plain, two_node=True), 1, needs_fencing)
    if node_count % 2 == 0:
        config = replace(plain, device=DeviceConfig(votes=1))
        yield Suggestion("quorum device, ffsplit", config, 10, needs_qnetd, DeviceKind.FFSPLIT)
    if node_count > 2:
        config = replace(plain, device=DeviceConfig(votes=node_count - 1))
        yield Suggestion("quorum device, lms", config, 12, needs_qnetd, DeviceKind.LMS)


def _with_added_nodes(requirement: Requirement, count: int) -> Suggestion:
    first_id = max(requirement.nodeids) + 1
    added = tuple(range(first_id, first_id + count))
    config = ClusterConfig(tuple(map(NodeConfig, requirement.nodeids + added)))
    prerequisites = f"needs {pluralize(count, 'additional node')} ({' '.join(map(str, added))})"
    if requirement.goal is Goal.SITE:
        prerequisites += " at another site"
    name = f"votes alone, {pluralize(count, 'more node')}"
    return Suggestion(name, config, 11 * count, prerequisites, nodeids_to_add=added)


def _meets(requirement: Requirement, candidate: Suggestion) -> bool:
    """Return whether a suggested configuration keeps quorum in every failure scenario of `requirement`.

    We try each scenario twice: first we crash the affected nodes, and then we isolate them instead.
    """
    nodeids = candidate.config.nodeids
    sites = requirement.sites
    if sites and candidate.nodeids_to_add:
        sites = (*sites, candidate.nodeids_to_add)
    analysis = candidate.analyze()
    for lost in Requirement(requirement.goal, nodeids, sites).losses:
        survivors = tuple(nodeid for nodeid in nodeids if nodeid not in lost)
        if not survivors:
            return False
        if not analysis.count_quorate((survivors,)) or not analysis.count_quorate((survivors, lost)):
            return False
    return True


def _rank(suggestion: Suggestion) -> tuple[int, int, int]:
    """Return a sort key that puts the best suggestions first.

    We prefer fewer problems, then fewer inconclusive verdicts, and finally a lower `price`.
    """
    undecided = 0
    for verdict in suggestion.report.verdicts:
        if verdict.is_bad and verdict.outcome in (Reachability.NOT_WITHIN, Reachability.UNSETTLED):
            undecided += 1
    return len(suggestion.report.bad), undecided, suggestion.price
