"""Use vote counting to prove that a problem cannot occur, so that we don't have to search for it.

The numbers come from the model: to find out whether a partition is quorate, we run the model with a single
node that holds all of the partition's votes. The reasoning for each property is:

- *Split brain.* A node's expected votes never drop below their initial value, unless last_man_standing,
  allow_downscale or an operator lowers them. A partition therefore needs a minimum number of votes, which is
  lower if it has the device's vote. If two partitions would together need more votes than exist, only one of
  them can be quorate.
- *Stuck.* A node's expected votes have an upper bound. This is either the configured `expected_votes`, or the
  total votes of the nodes and the device, whichever is higher. If the full cluster is quorate when the
  expected votes are at this upper bound, then it is also quorate when they are lower.
- *Flapping.* Likewise, if a majority is quorate at the upper bound, it is always quorate. However,
  wait_for_all can still block a majority. With that option enabled, the proof only holds if the full cluster
  is the only possible majority.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from ..._util.printing import pluralize
from ...cluster.rules import MAX_QUORUM
from ...types import SPLITTING_FLAGS
from .._configuration.quorum_calculator import HealthyCluster
from ..devices import DeviceKind
from ..properties import FLAPPING, SPLIT_BRAIN, STUCK

_EXCLUSIVE_DEVICES: Final = (DeviceKind.FFSPLIT, DeviceKind.EXCLUSIVE)
"""The kinds of quorum device that never vote for two partitions at the same time."""


def ruled_out(cluster: HealthyCluster) -> dict[str, str]:
    """Try to prove that each of the built-in problems is impossible.

    Returns:
        A dict with an entry for each successful proof. It maps the property's name to an explanation.
    """
    total = sum(node.votes for node in cluster.config.nodes)
    if not _assumptions_hold(cluster, total):
        return {}
    reasons = {
        SPLIT_BRAIN.name: _rule_out_split_brain(cluster, total),
        STUCK.name: _rule_out_stuck(cluster),
        FLAPPING.name: _rule_out_flapping(cluster, total),
    }
    return {name: reason for name, reason in reasons.items() if reason is not None}


def needs_exclusive_vote(cluster: HealthyCluster) -> bool:
    """Return whether a device that votes for several partitions might cause a split brain."""
    return SPLIT_BRAIN.name not in ruled_out(cluster.with_device(DeviceKind.CARELESS))


def _assumptions_hold(cluster: HealthyCluster, total: int) -> bool:
    """Return whether the proofs are valid for this cluster.

    They are not valid if the quorum calculation can overflow. They are also not valid if a node has no votes
    while last_man_standing or allow_downscale is enabled.
    """
    rules = cluster.rules
    max_expected = max(rules.expected_votes, total + (rules.device_votes or 0))
    if max_expected // 2 + 1 > MAX_QUORUM:
        return False
    if rules.config.last_man_standing or rules.config.allow_downscale:
        return all(node.votes > 0 for node in cluster.config.nodes)
    return True


def _rule_out_split_brain(cluster: HealthyCluster, total: int) -> str | None:
    if cluster.rules.flags & SPLITTING_FLAGS:
        return None
    without_device = _minimum_votes(cluster, total, device_vote=False)
    if 2 * without_device <= total:
        return None
    # The report also shows the expected votes, which include the device's.
    of_total = f"of {total} votes" if cluster.device is None else f"of the {total} node votes"
    if cluster.device is None or cluster.device.kind is DeviceKind.NONE:
        if without_device > total:
            return "no partition has enough votes to be quorate"
        return f"a partition needs {without_device} {of_total}, so at most one can be quorate"

    with_device = _minimum_votes(cluster, total, device_vote=True)
    if with_device > total:
        return "no partition has enough votes to be quorate, even with the device's vote"
    if 2 * with_device > total:
        return f"a partition needs {with_device} {of_total} even with the device's vote"
    has_equal_votes = len({node.votes for node in cluster.config.nodes}) == 1
    if cluster.device.kind is DeviceKind.FFSPLIT and has_equal_votes:
        # ffsplit never votes for less than half of the nodes.
        with_device = max(with_device, (total + 1) // 2)
    if without_device + with_device <= total or cluster.device.kind not in _EXCLUSIVE_DEVICES:
        return None
    if without_device > total:
        return "a partition needs the device's vote, and the device only votes for one partition at a time"
    return (
        f"a partition needs {without_device} {of_total}, or {with_device} with the device's vote, "
        "and the device only votes for one partition at a time"
    )


def _rule_out_stuck(cluster: HealthyCluster) -> str | None:
    # ffsplit and lms always vote when all nodes are connected. We can't assume that of other devices.
    device_vote = cluster.device is not None and cluster.device.kind in (DeviceKind.FFSPLIT, DeviceKind.LMS)
    if cluster.state_after_start(cluster.nodeids, device_vote=device_vote).quorate:
        return "the full cluster always has enough votes"
    return None


def _rule_out_flapping(cluster: HealthyCluster, total: int) -> str | None:
    all_votes = total + (cluster.rules.device_votes or 0)
    majority = all_votes // 2 + 1
    quorum = cluster.state_after_start(cluster.nodeids, device_vote=False).quorum
    if quorum > majority or not cluster.is_quorate_with(majority, device_vote=False):
        return None
    if not cluster.rules.wait_for_all:
        votes = pluralize(majority, "vote")
        if all_votes > total:
            votes = f"{majority} of the {all_votes} votes (including the device's)"
        return f"a majority is at least {votes}, and the quorum is never higher than that"
    if majority > total - min(node.votes for node in cluster.config.nodes):
        return "the only majority is the full cluster"
    return None


def _minimum_votes(cluster: HealthyCluster, total: int, *, device_vote: bool) -> int:
    """Return how many votes a partition needs from its members in order to be quorate.

    If even `total` votes are not enough, return `total + 1`.
    """

    def is_quorate(votes: int) -> bool:
        return cluster.is_quorate_with(votes, device_vote=device_vote)

    # A partition has at least one member, but that member may have no votes.
    fewest = 1 if all(node.votes for node in cluster.config.nodes) else 0
    return fewest + bisect_left(range(fewest, total + 1), True, key=is_quorate)
