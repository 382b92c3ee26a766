"""Compares the rules for a `Lease` and for the device's warning with the cluster model."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from votequorum_ipc import NodeInfo, NodeState
from votequorum_ipc.node._config.configured_votes import ConfiguredVotes

from .small_clusters import can_coexist, can_split, cmap_keys, configurations, partitions, small_clusters
from .support import CAST


@small_clusters
def test_withheld_vote_prevents_split(votes: tuple[int, ...]) -> None:
    """The vote is only withheld in a cluster that could otherwise split."""
    for config in configurations([votes]):
        configured = ConfiguredVotes.of(cmap_keys(config))
        every = partitions(config)
        reasons = [configured.rival_reason(partition.members) for partition in every]
        assert can_split(every) or not any(reasons), config

        helped = []
        for partition, reason in zip(every, reasons, strict=True):
            if partition.with_vote.quorate and not reason:
                helped.append(partition)
        on_their_own = [partition for partition in every if partition.without_vote.quorate]
        assert not can_coexist(helped, on_their_own), config

        warning = configured.failover_warning()
        if warning:
            [expected_votes] = re.findall(r"set expected_votes: (\d+)", warning)
            assert not can_split(partitions(replace(config, expected_votes=int(expected_votes)))), config


@small_clusters
def test_complete_cluster_loses_no_failover(votes: tuple[int, ...]) -> None:
    """Once all nodes have been together, a `Lease` refuses exactly the partitions that it couldn't help."""
    for config in configurations([votes]):
        configured = ConfiguredVotes.of(cmap_keys(config))
        for partition in partitions(config):
            if partition.was_complete:
                refuses = bool(configured.minority_reason(partition.members, partition.without_vote))
                assert refuses != partition.with_vote.quorate, (config, partition)


@pytest.mark.parametrize(
    ("members", "counted_votes", "is_minority"),
    [
        pytest.param([1], 2, True, id="exactly half"),
        pytest.param([1, 2], 2, False, id="getinfo lags"),
        pytest.param([1], 3, False, id="after setvotes"),
    ],
)
def test_minority_uses_higher_count(members, counted_votes, is_minority):
    """`counted_votes` is the total that getinfo reports, which includes the device's vote."""
    configured = ConfiguredVotes({1: 1, 2: 1, 3: 1}, device=1, initial_expected=3, tracking=False)
    info = NodeInfo(1, NodeState.MEMBER, 1, 3, 3, counted_votes, 2, CAST, 1, "device")
    assert bool(configured.minority_reason(members, info)) == is_minority


@pytest.mark.parametrize(("counted_device_votes", "can_reach"), [(1, False), (2, True)])
def test_adopted_device_votes_help_minority(counted_device_votes, can_reach):
    """cmap gives the device one vote, but corosync can adopt more from another node."""
    configured = ConfiguredVotes({1: 1, 2: 1, 3: 1}, device=1, initial_expected=4, tracking=False)
    info = NodeInfo(
        node_id=1,
        node_state=NodeState.MEMBER,
        node_votes=1,
        node_expected_votes=4,
        highest_expected=4,
        total_votes=1 + counted_device_votes,
        quorum=3,
        flags=CAST,
        qdevice_votes=counted_device_votes,
        qdevice_name="device",
    )
    assert configured.minority_can_reach_quorum(info) == can_reach
