"""What a configuration means for a lock. Small clusters are compared with the model and with `check`."""

from __future__ import annotations

import itertools
from contextlib import aclosing

import pytest

from tests.qdevice.small_clusters import (
    can_coexist,
    can_split,
    cmap_keys,
    configurations,
    partitions,
    small_clusters,
)
from votequorum_ipc._running.group import LockGroup
from votequorum_ipc._running.settings import is_majority, read_settings, unsafe_reason
from votequorum_ipc.check import Bounds, DeviceKind, Reachability, check
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.types import NodeInfo


def may_lock(info: NodeInfo, config: ClusterConfig) -> bool:
    return info.quorate and not unsafe_reason(info, cmap_keys(config))


def with_low_expected_votes(votes: tuple[int, ...]) -> list[ClusterConfig]:
    """Return configurations that expect less than the nodes' votes, with any device votes, including 0."""
    nodes = tuple(NodeConfig(nodeid, count) for nodeid, count in enumerate(votes, start=1))
    found = []
    for device_votes in range(sum(votes) - 1):
        for expected_votes in range(device_votes + 2, sum(votes)):
            device = DeviceConfig(votes=device_votes)
            found.append(ClusterConfig(nodes, device=device, expected_votes=expected_votes))
    return found


@pytest.mark.extended
@small_clusters
def test_two_partitions_never_lock(votes: tuple[int, ...]) -> None:
    for config in configurations([votes]) + with_low_expected_votes(votes):
        with_vote = []
        without_vote = []
        for partition in partitions(config):
            accepted_with_vote = may_lock(partition.with_vote, config)
            if accepted_with_vote:
                with_vote.append(partition)
            # The lock isn't notified if the partition loses the vote and stays quorate.
            unnoticed = accepted_with_vote and partition.without_vote.quorate
            if unnoticed or may_lock(partition.without_vote, config):
                without_vote.append(partition)
        assert not can_coexist(with_vote, without_vote), config


@small_clusters
def test_two_partitions_never_lock_with_lms(votes: tuple[int, ...]) -> None:
    """corosync-qnetd can then vote for both."""
    for config in configurations([votes]):
        keys = cmap_keys(config) | {"quorum.device.model": "net", "quorum.device.net.algorithm": "lms"}
        accepted = set()
        for partition in partitions(config):
            for info in (partition.with_vote, partition.without_vote):
                if info.quorate and not unsafe_reason(info, keys):
                    accepted.add(partition.members)
        assert frozenset(config.nodeids) in accepted, config
        assert all(one & other for one, other in itertools.combinations(accepted, 2)), config


@small_clusters
def test_lock_waits_only_if_cluster_can_split(votes: tuple[int, ...]) -> None:
    """Even then, it must not wait in a partition that has seen all nodes."""
    for config in configurations([votes]):
        every = partitions(config)
        is_safe = not can_split(every)
        for partition in every:
            if not is_safe and not partition.was_complete:
                continue
            for info in (partition.with_vote, partition.without_vote):
                assert unsafe_reason(info, cmap_keys(config)) == "", (config, partition)


@small_clusters
def test_majority_matches_cluster_model(votes: tuple[int, ...]) -> None:
    """Once corosync has seen all nodes, exactly the majorities are quorate without the device."""
    for config in configurations([votes]):
        for partition in partitions(config):
            if partition.was_complete:
                info = partition.without_vote
                found = is_majority(partition.members, cmap_keys(config), info.qdevice_votes)
                assert found == info.quorate, (config, partition)


def ever_waits(config: ClusterConfig) -> bool:
    """Return whether the lock waits in any quorate partition."""
    infos = []
    for partition in partitions(config):
        infos += [partition.with_vote, partition.without_vote]
    return any(info.quorate and not may_lock(info, config) for info in infos)


def split_brain(config: ClusterConfig, faults: int) -> Reachability:
    report = check(config, device=DeviceKind.EXCLUSIVE, bounds=Bounds(faults=faults))
    [verdict] = report.verdicts_on("split brain")
    return verdict.outcome


@pytest.mark.extended
@small_clusters
def test_lock_waits_unless_check_proves_safety(votes: tuple[int, ...]) -> None:
    """`check` proves safety by counting votes, without a search.

    The proof assumes that a partition can have any number of votes, so it can fail for a safe cluster in
    which no node has a single vote.
    """
    for config in configurations([votes]):
        if split_brain(config, faults=0) is Reachability.CANNOT_HAPPEN:
            assert not ever_waits(config), config
        elif 1 in votes:
            assert ever_waits(config), config


@pytest.mark.parametrize(
    "votes",
    [
        (1, 2),
        (2, 3),
        *(
            pytest.param(votes, marks=pytest.mark.thorough)
            for votes in [(1,) * 3, (1,) * 4, (1, 1, 2), (2,) * 3]
        ),
    ],
    ids=lambda votes: "+".join(map(str, votes)),
)
def test_lock_waits_if_check_finds_split_brain(votes: tuple[int, ...]) -> None:
    """The lock must not wait otherwise. The search is too slow for larger clusters."""
    for config in configurations([votes]):
        assert ever_waits(config) == (split_brain(config, faults=2) is Reachability.HAPPENS), config


def test_nodes_without_ids_are_counted() -> None:
    """With UDP, corosync derives missing node ids from the addresses."""
    config = ClusterConfig.of(3, device=DeviceConfig(votes=1))
    nodelist = {f"nodelist.node.{position}.ring0_addr": f"192.0.2.{position}" for position in range(3)}
    reasons = [unsafe_reason(partition.with_vote, nodelist) for partition in partitions(config)]
    assert any("only 2 of 4 votes" in reason for reason in reasons)
    assert is_majority([701, 702, 703], nodelist, device_votes=1)
    assert not is_majority([701, 702], nodelist, device_votes=1)


def test_member_without_id_gets_fewest_votes():
    nodelist = {"nodelist.node.0.quorum_votes": 5, "nodelist.node.1.quorum_votes": 1}
    assert not is_majority([701], nodelist, device_votes=1)


def test_unlisted_member_gets_no_votes():
    nodelist = {"nodelist.node.0.nodeid": 1, "nodelist.node.1.nodeid": 2}
    assert not is_majority([1, 9], nodelist, device_votes=1)


async def test_terms_follow_corosync_timeouts():
    token, consensus, device_timeout, margin = 3, 3.6, 10, 2
    async with (
        simulated_cluster(2, device=DeviceConfig()) as cluster,
        aclosing(await LockGroup("web", cluster.address(1)).connect()) as group,
    ):
        terms = (await read_settings(group, stop_within=7, at_startup=True)).terms
    assert terms.lease == pytest.approx(token + consensus + device_timeout + margin)
    assert terms.stop_within == 7
    assert terms.device == 1.6 * device_timeout
