"""What can cause each problem in a report, so that `check --from` can tell a new problem from an old one.

A verdict only shows one example, which can hide another cause. We therefore list each setting in effect that
can cause the problem, and each reason why the device's vote can be missing. The strings are only compared.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from ...types import FEATURES, SPLITTING_FLAGS
from .._configuration.quorum_calculator import HealthyCluster
from .._verdicts.doubts import doubts
from .._verdicts.proofs import ruled_out
from ..devices import DeviceKind
from ..failures import ONE_FAILURE, FailureAnalysis
from ..properties import FLAPPING, SPLIT_BRAIN
from ..report import Report, healthy_cluster


def causes(report: Report, name: str) -> set[str]:
    """Return the possible causes of the problem `name`. Other problems than these three have none."""
    cluster = healthy_cluster(report)
    found: set[str] = set()
    if name == SPLIT_BRAIN.name:
        found.update(_split_brain_causes(cluster))
    elif name == FLAPPING.name:
        found.update(_flapping_causes(cluster))
    elif name == ONE_FAILURE:
        found.update(_single_failure_causes(cluster, report))
    if doubt := doubts(cluster).get(name):
        found.add(doubt)
    return found


def _split_brain_causes(cluster: HealthyCluster) -> Iterator[str]:
    if SPLIT_BRAIN.name in ruled_out(cluster):
        return
    for feature in FEATURES:
        if feature.flag & cluster.rules.flags & SPLITTING_FLAGS:
            yield feature.key
    if cluster.rules.initial_expected_votes(0) < _node_votes(cluster):
        yield "low expected votes"
    if cluster.device is not None and cluster.device.kind is not DeviceKind.NONE:
        yield cluster.device.kind


def _flapping_causes(cluster: HealthyCluster) -> Iterator[str]:
    if FLAPPING.name not in ruled_out(cluster):
        if cluster.rules.wait_for_all:
            yield "wait_for_all"
        if cluster.rules.expected_votes > _node_votes(cluster) + (cluster.rules.device_votes or 0):
            yield "high expected votes"
    if cluster.device is None:
        return
    for failure in FailureAnalysis(cluster).dependent_majorities():
        if failure.is_fatal and (cause := cluster.why_vote_is_lost(failure.nodeids)):
            yield cause
    # With wait_for_all, the report shows a fatal takeover instead, but a minority can still keep the vote.
    without_waiting = replace(cluster.config, wait_for_all=False)
    analysis = FailureAnalysis(HealthyCluster(without_waiting, cluster.device.kind, cluster.absent))
    if analysis.minority_with_vote():
        yield "a minority with the vote"


def _single_failure_causes(cluster: HealthyCluster, report: Report) -> Iterator[str]:
    for failure in report.failures:
        if not failure.is_fatal or failure.size > 1:
            continue
        if failure.device:
            yield "the device"
        else:
            yield cluster.why_vote_is_lost(failure.nodeids) or "too few votes"


def _node_votes(cluster: HealthyCluster) -> int:
    return sum(node.votes for node in cluster.config.nodes)
