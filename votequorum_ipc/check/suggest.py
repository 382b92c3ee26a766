"""Configurations that survive the failures an administrator names, each tested before it is suggested.

Strategy: a table of the configurations that people choose among, from votes alone to a quorum device or more
nodes. A candidate is suggested if the cluster keeps quorum through each failure of the wish, both when nodes
stop and when they only lose their network. The whole check then runs with it. Suggestions are ranked by what
is still wrong, then by cost.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import combinations
from typing import Final

from ..cluster import ClusterConfig, DeviceConfig, NodeConfig
from ..cluster.options import quorum_lines
from .devices import DeviceKind
from .events import Group
from .failures import Failures, check_sites
from .report import Reachability, Report, check
from .search import Bounds, Progress, Stopped
from .whole import Whole
from .words import pluralize

_MORE_NODES: Final = 3
"""The most nodes that a suggestion may add."""


class Wish(enum.StrEnum):
    """The failures that a cluster should survive."""

    ANY_NODE = "any-node"
    ANY_2_NODES = "any-2-nodes"
    SITE = "site"


@dataclass(frozen=True)
class Wanted:
    """A wish for a cluster with these nodes. `sites` are groups of nodes that fail together."""

    wish: Wish
    nodeids: Group
    sites: tuple[Group, ...] = ()

    def __post_init__(self) -> None:
        if len(self.nodeids) < 2:
            raise ValueError("a wish needs two nodes or more")
        check_sites(self.nodeids, self.sites)
        if self.wish is Wish.SITE and len(self.sites) < 2:
            raise ValueError("the wish 'site' needs two sites or more")

    @property
    def losses(self) -> list[Group]:
        """The sets of nodes whose failure the cluster must survive."""
        if self.wish is Wish.SITE:
            return list(self.sites)
        return list(combinations(self.nodeids, 1 if self.wish is Wish.ANY_NODE else 2))

    def __str__(self) -> str:
        nodes = f"{len(self.nodeids)} nodes"
        if self.wish is Wish.SITE:
            sites = " | ".join(" ".join(map(str, site)) for site in self.sites)
            return f"{nodes} at {len(self.sites)} sites ({sites}), to survive the loss of any one site"
        which = "any one node" if self.wish is Wish.ANY_NODE else "any two nodes at the same moment"
        return f"{nodes}, to survive the loss of {which}"


@dataclass
class Suggestion:
    """A configuration that may fulfil a wish. `nodeids_to_add` are nodes that the cluster does not have yet.
    `price` orders configurations that are equally safe. An option costs about 1, a machine 10."""

    name: str
    config: ClusterConfig
    price: int
    needs: str
    device: DeviceKind | None = None
    nodeids_to_add: Group = ()
    report: Report = field(init=False)
    """The check of this configuration. `suggestions` sets it."""

    @property
    def failures(self) -> Failures:
        """The failures that this configuration survives."""
        return Failures(Whole(self.config, self.device))

    @property
    def without_device(self) -> int | None:
        """How many nodes may fail besides the device: None without one, -1 if its failure ends quorum."""
        return self.failures.tolerated(device=True) if self.device else None

    @property
    def costs(self) -> Iterator[str]:
        """What the configuration needs and what it does not survive, in sentences."""
        yield self.needs
        if (tolerated := self.without_device) is not None:
            yield {
                -1: "when the device fails, quorum is lost",
                0: "while the device is down, no node may fail",
                1: "while the device is down, any one node may fail",
            }.get(tolerated, f"while the device is down, any {tolerated} nodes may fail")
        nodes = len(self.config.nodes)
        needed = min(map(len, self.report.cold_start), default=nodes)
        yield f"after a power cut, {needed} of {nodes} nodes must start before there is quorum"


def suggestions(
    wanted: Wanted, *, seconds: float, progress: Callable[[str, Progress], None] | None = None
) -> list[Suggestion]:
    """Return the configurations that fulfil the wish, the best first.

    All searches together get `seconds`. `progress` is called with the name of the configuration.
    `KeyboardInterrupt` ends the current search and skips the others.
    """
    found: list[Suggestion] = []
    until = time.monotonic() + seconds
    for one in _candidates(wanted):
        bounds = Bounds(seconds=max(0.1, until - time.monotonic()))
        report_progress = None if progress is None else partial(progress, one.name)
        one.report = check(one.config, device=one.device, bounds=bounds, progress=report_progress)
        found.append(one)
        if one.report.effort.stopped is Stopped.INTERRUPTED:
            break
    return sorted(found, key=lambda one: (*_faults(one.report), one.price))


def _candidates(wanted: Wanted) -> Iterator[Suggestion]:
    """Yield the configurations that survive the failures of the wish."""
    yield from filter(partial(_has, wanted), _with_options(wanted))
    more_nodes = filter(partial(_has, wanted), _with_more_nodes(wanted))
    if (fewest := next(more_nodes, None)) and fewest.nodeids_to_add:
        yield fewest


def _with_options(wanted: Wanted) -> Iterator[Suggestion]:
    plain = ClusterConfig(tuple(map(NodeConfig, wanted.nodeids)))
    count = len(wanted.nodeids)
    apart = "at another site" if wanted.wish is Wish.SITE else "outside of the cluster"
    machine = f"needs a machine for corosync-qnetd, {apart}"
    yield Suggestion("votes alone", plain, 0, "needs nothing besides the nodes")
    if count == 2:
        cost = "needs fencing that works: two nodes that lose sight of each other both stay quorate"
        yield Suggestion("two_node", replace(plain, two_node=True), 1, cost)
    if count % 2 == 0:
        device = replace(plain, device=DeviceConfig(votes=1))
        yield Suggestion("quorum device, ffsplit", device, 10, machine, DeviceKind.FFSPLIT)
    if count > 2:
        device = replace(plain, device=DeviceConfig(votes=count - 1))
        yield Suggestion("quorum device, lms", device, 12, machine, DeviceKind.LMS)


def _with_more_nodes(wanted: Wanted) -> Iterator[Suggestion]:
    """Yield configurations without options, with up to `_MORE_NODES` more nodes."""
    where = " at another site" if wanted.wish is Wish.SITE else ""
    for more in range(_MORE_NODES + 1):
        added = tuple(range(max(wanted.nodeids) + 1, max(wanted.nodeids) + 1 + more))
        config = ClusterConfig(tuple(map(NodeConfig, (*wanted.nodeids, *added))))
        needs = f"needs node{'s' * (more != 1)} {' '.join(map(str, added))} in the nodelist as well{where}"
        name = f"votes alone, {pluralize(more, 'more node')}"
        yield Suggestion(name, config, 11 * more, needs, nodeids_to_add=added)


def _has(wanted: Wanted, candidate: Suggestion) -> bool:
    """Whether a configuration keeps quorum when the nodes crash, and when they are only cut off."""
    everybody, added = candidate.config.nodeids, candidate.nodeids_to_add
    sites = (*wanted.sites, added) if wanted.sites and added else wanted.sites
    failures = candidate.failures
    for lost in Wanted(wanted.wish, everybody, sites).losses:
        left = tuple(nodeid for nodeid in everybody if nodeid not in lost)
        if not left or not failures.quorate_in((left,)) or not failures.quorate_in((left, lost)):
            return False
    return True


def _faults(report: Report) -> tuple[int, int]:
    """Return how many bad things can happen, and how many are not settled."""
    bad = [verdict for verdict in report.verdicts if verdict.is_bad]
    happens = sum(verdict.outcome is Reachability.HAPPENS for verdict in bad)
    return happens, sum(verdict.outcome is not Reachability.CANNOT_HAPPEN for verdict in bad) - happens


def quorum_section(suggestion: Suggestion) -> str:
    """Return the quorum section of corosync.conf, ready to paste. The host of a device is an example."""
    lines = quorum_lines(suggestion.config)
    if suggestion.device:
        net = ["net {", "    host: qnetd.example.com", f"    algorithm: {suggestion.device}", "}"]
        lines[-2:-2] = [f"        {line}" for line in net]
    return "\n".join([*lines, ""])
