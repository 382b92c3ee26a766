"""The good news that a corosync.conf can't settle, because corosync-qnetd's vote depends on something else.

`DeviceModel` assumes one qnetd and no heuristics. Two settings put that in doubt:

- A loopback `net.host` is either a tunnel to one qnetd, or a qnetd on each node. Each of those only hears
  from its own node, so it votes for any partition that its algorithm accepts.
- Heuristics decide a split before the tie breaker does. With lms, they also outweigh a partition's size.
  2nodelms compares one node's new result with the other's old result, so it can vote for both or neither.

tests/against_corosync/test_qnetd.py confirms the effects of heuristics with the real qnetd.
"""

from __future__ import annotations

from itertools import chain
from typing import Final

from ..._qnetd import is_loopback
from .._configuration.qdevice_keys import has_heuristics, loopback_host
from .._configuration.quorum_calculator import HealthyCluster
from ..devices import DeviceKind, Groups
from ..failures import ONE_FAILURE, Failure, FailureAnalysis
from ..properties import FLAPPING, SPLIT_BRAIN
from .proofs import needs_exclusive_vote

_HEURISTICS: Final = "the heuristics, which are not checked,"


def doubts(cluster: HealthyCluster) -> dict[str, str]:
    """Return the names of the problems that can't be ruled out, each with the reason."""
    reasons = {}
    if _uses_heuristics(cluster):
        reasons = _heuristics_doubts(cluster)
    can_vote_twice = _may_have_several_servers(cluster) and _has_two_eligible_sides(cluster)
    if can_vote_twice and needs_exclusive_vote(cluster):
        reasons[SPLIT_BRAIN.name] = (
            f"net.host is {loopback_host(cluster.config)}, and with a corosync-qnetd on each node, both "
            "sides of a split can be quorate; if that address is a tunnel to one corosync-qnetd, pass "
            f"--accept '{SPLIT_BRAIN.name}'"
        )
    return reasons


def isolation_doubt(cluster: HealthyCluster, failure: Failure) -> str:
    """Explain why other nodes than `failure.goes_on` may be quorate after an isolation, or return ""."""
    if not failure.cut_off:
        return ""
    sides = _sides(failure)
    expected = frozenset(failure.goes_on)
    if _may_have_several_servers(cluster):
        voted_for = frozenset(chain.from_iterable(_eligible(cluster, sides)))
        if cluster.quorate_after(sides, voted_for) != expected:
            return "with a corosync-qnetd on each node, both sides can get the vote"
    if _uses_heuristics(cluster) and _results_of_heuristics(cluster, sides) != {expected}:
        return "the heuristics decide which side gets the device's vote"
    return ""


def heuristics_choices(cluster: HealthyCluster, sides: Groups) -> set[frozenset[int]]:
    """Return each set of nodes that heuristics can give the vote to, if the cluster splits in two."""
    assert cluster.device is not None
    choices = {frozenset(side) for side in _eligible(cluster, sides)}
    if cluster.device.kind is DeviceKind.TWO_NODE_LMS:
        choices |= {frozenset(), frozenset(cluster.nodeids)}
    return choices or {frozenset()}


def _heuristics_doubts(cluster: HealthyCluster) -> dict[str, str]:
    assert cluster.device is not None
    kind = cluster.device.kind
    if kind is DeviceKind.FFSPLIT:
        return {}  # It only consults them to choose between two halves.
    reasons = {}
    analysis = FailureAnalysis(cluster)
    for failure in analysis.isolations():
        if frozenset() in _results_of_heuristics(cluster, _sides(failure)):
            reasons[ONE_FAILURE] = f"if a node is isolated, {_HEURISTICS} can leave no side with enough votes"
    if any(analysis.dependent_majorities()):
        reasons[FLAPPING.name] = f"a majority can need the vote, and {_HEURISTICS} can give it to a minority"
    # With two nodes, lms waits for both results.
    can_vote_twice = kind is DeviceKind.TWO_NODE_LMS or len(cluster.nodeids) > 2
    if can_vote_twice and needs_exclusive_vote(cluster):
        reasons[SPLIT_BRAIN.name] = f"{_HEURISTICS} might make {kind} vote for both sides of a split"
    return reasons


def _results_of_heuristics(cluster: HealthyCluster, sides: Groups) -> set[frozenset[int]]:
    return {cluster.quorate_after(sides, voted_for) for voted_for in heuristics_choices(cluster, sides)}


def _sides(failure: Failure) -> Groups:
    return tuple(side.members for side in failure.story[-1].sides)


def _eligible(cluster: HealthyCluster, sides: Groups) -> Groups:
    """Return the sides that qnetd would vote for if it heard from no other side."""
    assert cluster.device is not None
    if cluster.device.kind is not DeviceKind.FFSPLIT:
        return sides
    return tuple(side for side in sides if 2 * len(side) >= len(cluster.config.nodes))


def _has_two_eligible_sides(cluster: HealthyCluster) -> bool:
    half = len(cluster.nodeids) // 2
    return len(_eligible(cluster, (cluster.nodeids[:half], cluster.nodeids[half:]))) == 2


def _splits_reach_qnetd(cluster: HealthyCluster) -> bool:
    """Return whether the cluster can split, and both sides can then ask a corosync-qnetd for its vote."""
    if cluster.device is None or not cluster.device.is_qnetd:
        return False
    return cluster.qnetd_node is None and len(cluster.nodeids) > 1


def _uses_heuristics(cluster: HealthyCluster) -> bool:
    return _splits_reach_qnetd(cluster) and has_heuristics(cluster.config)


def _may_have_several_servers(cluster: HealthyCluster) -> bool:
    if not _splits_reach_qnetd(cluster) or not loopback_host(cluster.config):
        return False
    # Nodes that reach each other at loopback addresses are on one machine.
    return not all(any(map(is_loopback, node.addresses)) for node in cluster.config.nodes)
