"""Rule out properties by counting votes, which makes a search unnecessary.

The numbers come from the model: to find out whether a partition is quorate, we run the model with a single
node that holds all of the partition's votes. The reasoning for each property is:

- *Split brain.* A node's expected votes never drop below their initial value, unless last_man_standing,
  allow_downscale or an operator lowers them. A partition therefore needs a minimum number of votes, which is
  lower if it has the device's vote. If two partitions would together need more votes than exist, only one of
  them can be quorate.
- *Stuck.* A node's expected votes never exceed the votes of all nodes and the device, or `expected_votes` if
  that is higher. If the full cluster is quorate at that maximum, it is quorate at any lower value.
- *Flapping.* Likewise, if a majority is quorate at that maximum, it is always quorate. However, wait_for_all
  can still block a majority. If that option is enabled, the proof only holds when it takes every node to form
  a majority.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

from ..cluster.rules import MAX_QUORUM
from ..types import SPLITTING_FLAGS
from .devices import DeviceKind
from .healthy_cluster import HealthyCluster
from .properties import FLAPPING, SPLIT_BRAIN, STUCK

_EXCLUSIVE_DEVICES: Final = (DeviceKind.FFSPLIT, DeviceKind.EXCLUSIVE)
"""The devices that never vote for two partitions."""


def ruled_out(cluster: HealthyCluster) -> dict[str, str]:
    """Return the built-in properties that we can rule out, as a mapping from name to reason."""
    total = sum(node.votes for node in cluster.config.nodes)
    if not _assumptions_hold(cluster, total):
        return {}
    reasons = {
        SPLIT_BRAIN.name: _rule_out_split_brain(cluster, total),
        STUCK.name: _rule_out_stuck(cluster),
        FLAPPING.name: _rule_out_flapping(cluster, total),
    }
    return {name: reason for name, reason in reasons.items() if reason is not None}


def _assumptions_hold(cluster: HealthyCluster, total: int) -> bool:
    """Return whether the proofs are valid for this cluster.

    They are not valid if the quorum can overflow. They are also not valid if a node has no votes and
    last_man_standing or allow_downscale is enabled.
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
    if cluster.device is None or cluster.device.kind is DeviceKind.NONE:
        return f"a partition needs {without_device} of {total} votes, which only one partition can have"

    with_device = _minimum_votes(cluster, total, device_vote=True)
    if 2 * with_device > total:
        return f"a partition needs {with_device} of {total} votes even with the device's vote"
    if cluster.device.kind is DeviceKind.FFSPLIT:
        # ffsplit never votes for less than half of the cluster.
        with_device = max(with_device, (total + 1) // 2)
    if without_device + with_device <= total or cluster.device.kind not in _EXCLUSIVE_DEVICES:
        return None
    return (
        f"a partition needs {without_device} of {total} votes, or {with_device} with the device's vote, "
        "which only one partition gets"
    )


def _rule_out_stuck(cluster: HealthyCluster) -> str | None:
    # Only corosync-qnetd is guaranteed to vote for a fully connected cluster.
    device_vote = cluster.device is not None and cluster.device.is_qnetd
    if cluster.state_after_start(cluster.nodeids, device_vote=device_vote).quorate:
        return "the full cluster has enough votes for the highest possible quorum"
    return None


def _rule_out_flapping(cluster: HealthyCluster, total: int) -> str | None:
    majority = (total + (cluster.rules.device_votes or 0)) // 2 + 1
    quorum = cluster.state_after_start(cluster.nodeids, device_vote=False).quorum
    if quorum > majority or not cluster.is_quorate_with(majority, device_vote=False):
        return None
    if not cluster.rules.wait_for_all:
        return f"quorum never exceeds {majority} votes, which every majority has"
    if majority > total - min(node.votes for node in cluster.config.nodes):
        return "the only majority is the full cluster"
    return None


def _minimum_votes(cluster: HealthyCluster, total: int, *, device_vote: bool) -> int:
    """Return how many node votes a partition needs to be quorate, or `total + 1` if it can never be."""

    def is_quorate(votes: int) -> bool:
        return cluster.is_quorate_with(votes, device_vote=device_vote)

    return 1 + bisect_left(range(1, total + 1), True, key=is_quorate)
