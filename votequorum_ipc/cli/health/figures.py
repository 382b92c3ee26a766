"""The metrics that `health` measures and compares with thresholds."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from ..._util.printing import pluralize
from ...node.explain import (
    configuration_warnings,
    connectivity_remarks,
    is_failure,
    members_without_provider,
    missing_label,
    name_of,
)
from ...node.links import slowest
from ...node.overview import Overview
from ...types import ClusterStatus, InfoFlags

FIGURES: Final[Mapping[str, str]] = {
    "votes": "",
    "margin": "1:",
    "missing": "0",
    "device_votes": "1:",
    "links_down": "0",
    "connectivity": "0",
    "latency": "",
    "token_losses": "",
    "configuration": "0",
}
"""The name of each metric and its default warning range. An empty range means no threshold."""

UNITS: Final = {"latency": "ms", "token_losses": "c"}
"""Units in the performance data. "c" marks a counter."""

_STALLED: Final = (
    "the ring delivers no messages, so programs that use cpg are blocked: look for a switch port that drops "
    "large packets"
)


class Figure(NamedTuple):
    """The measured value of one metric."""

    name: str
    value: float | None
    """The value, or None if it is unknown."""
    problem: str
    """The message to show if the value is out of range."""
    why_unknown: str = ""
    """Why the value is None, if no failed read explains it."""


def figures_of(overview: Overview, status: ClusterStatus, off: Collection[str] = ()) -> Iterator[Figure]:
    """Yield a `Figure` for each metric that applies to this cluster.

    Args:
        overview: The links and statistics.
        status: The quorum state.
        off: Ids or names of nodes that are intentionally powered off.
    """
    # If the user passes an unset shell variable, we get "". Drop it, or it would match every unnamed node.
    off = set(off) - {""}
    off_ids = {
        node.node_id for node in status.missing if off & {node.name or node.address, str(node.node_id)}
    }
    list_was_read = "cmap" not in overview.errors

    votes = status.info.total_votes if status.info else None
    yield Figure("votes", votes, f"{votes} votes are present")
    yield from _margin(status, list_was_read)
    yield _missing(status, off_ids, list_was_read)
    yield from _device_votes(status, overview.device_failure)
    yield from _link_figures(overview, status, off_ids)
    yield _token_losses(overview)
    if list_was_read:
        yield _configuration(overview, status, off)
    else:
        yield Figure("configuration", None, "")


def _lacks_votes(status: ClusterStatus) -> bool:
    """Return whether votequorum expects more votes than the members and the quorum device have."""
    if status.info is None:
        return False
    member_votes = sum(member.info.node_votes for member in status.members if member.info is not None)
    return member_votes + status.info.qdevice_votes < status.info.node_expected_votes


def _missing(status: ClusterStatus, off_ids: Collection[int], list_was_read: bool) -> Figure:
    # corosync 2 needs no node list. Only the votes then reveal a missing node.
    if not list_was_read or (not status.configured and _lacks_votes(status)):
        return Figure("missing", None, "")
    missing = [node.node_id for node in status.missing if node.node_id not in off_ids]
    return Figure("missing", len(missing), f"missing: {missing_label(missing, status)}")


def _margin(status: ClusterStatus, list_was_read: bool) -> Iterator[Figure]:
    """Yield the "margin" metric, which is the number of additional failures the partition can tolerate.

    We skip this metric if the quorum device votes for only some of the members (`Margin.standby`). We also
    skip it for a one-node cluster, unless the node depends on the device for quorum.
    """
    margin = status.margin
    is_multi_node = len(status.nodes) > 1 or (not status.configured and _lacks_votes(status))
    if not is_multi_node and not list_was_read:
        yield Figure("margin", None, "")  # There may be other nodes that votequorum no longer expects.
        return
    if margin is None:
        if is_multi_node:
            yield Figure("margin", None, "", why_unknown=members_without_provider(status))
        return
    if margin.standby:
        return  # The margin would be misleading, because the device may move its vote to another node.
    needs_device = margin.device is False
    if is_multi_node:
        tolerated = 0 if needs_device else margin.nodes
        yield Figure("margin", tolerated, margin.text(status.names))
    elif needs_device:
        # A one-node cluster never survives a node failure, so we only warn if it depends on the device.
        yield Figure("margin", 0, "quorum depends on the quorum device")


def _device_votes(status: ClusterStatus, failure: str | None) -> Iterator[Figure]:
    info = status.info
    if info is None or not info.qdevice_votes:
        return
    if failure:
        problem = "the quorum device cannot vote on this node"
        if InfoFlags.QDEVICE_CAST_VOTE in info.flags:
            problem = "the quorum device's vote is unreliable"
        yield Figure("device_votes", 0, f"{problem}: {failure}")
        return
    alive_without_vote = (
        InfoFlags.QDEVICE_ALIVE in info.flags and InfoFlags.QDEVICE_CAST_VOTE not in info.flags
    )
    if alive_without_vote and status.margin is not None and status.margin.standby:
        return  # The device is voting for another node, so this node isn't expected to have its vote.
    votes = 0
    if status.device and status.device.casts_vote:
        votes = status.device.votes
    yield Figure("device_votes", votes, "the quorum device is not casting a vote for this node")


def _link_figures(overview: Overview, status: ClusterStatus, off_ids: Collection[int]) -> Iterator[Figure]:
    links = overview.links or ()
    may_have_links = len(status.configured) > 1 or "cmap" in overview.errors
    if may_have_links:
        names = status.names
        down = []
        for link in links:
            if not link.status.connected and link.node_id not in off_ids:
                down.append(f"link {link.number} to {name_of(link.node_id, names)}")
        count = None if overview.links is None else len(down)
        yield Figure("links_down", count, f"not connected: {', '.join(down)}")
    if links:
        remarks = connectivity_remarks(status, links)
        if overview.is_stalled:
            remarks.append(_STALLED)
        yield Figure("connectivity", len(remarks), "; ".join(remarks))
    elif may_have_links and is_failure(overview.errors.get("cfg")):
        yield Figure("connectivity", None, "")
    if may_have_links:
        latency = slowest(links)
        yield Figure("latency", latency, f"the highest link latency is {latency or 0:.1f} ms")


def _token_losses(overview: Overview) -> Figure:
    losses = None
    if overview.statistics and overview.statistics.totem:
        losses = overview.statistics.totem.token_losses
    return Figure("token_losses", losses, f"the token was lost {pluralize(losses or 0, 'time')}")


def _configuration(overview: Overview, status: ClusterStatus, off: set[str]) -> Figure:
    checks = configuration_warnings(status, overview.config_versions, overview.reload_refused)
    checks |= overview.setting_warnings
    warnings = [warning for warning in checks.values() if warning]
    known = set(status.names.values()) | set(map(str, status.names))
    for name in sorted(off - known):
        warnings.append(f"--off: unknown node {name!r}")
    if not warnings and is_failure(overview.errors.get("versions")):
        return Figure("configuration", None, "")
    return Figure("configuration", len(warnings), "; ".join(warnings))
