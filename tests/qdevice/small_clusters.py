"""Enumerates small clusters with a quorum device, and what the cluster model reports in their partitions."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

import pytest

from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    ConfigurationError,
    DeviceConfig,
    GetInfo,
    NodeConfig,
    QdevicePoll,
    QdeviceRegister,
    ServiceKind,
    effective_rules,
)
from votequorum_ipc.types import NodeInfo, Value


def configurations(node_votes: Iterable[Sequence[int]]) -> list[ClusterConfig]:
    """Combine each list of node votes with all device votes, and with and without `expected_votes`."""
    found = []
    for votes in node_votes:
        nodes = tuple(NodeConfig(nodeid, count) for nodeid, count in enumerate(votes, start=1))
        found.append(ClusterConfig(nodes, device=DeviceConfig()))
        for device_votes in range(1, sum(votes) + 2):
            config = ClusterConfig(nodes, device=DeviceConfig(votes=device_votes))
            found += [config, replace(config, expected_votes=sum(votes) + device_votes)]
    return [config for config in found if _is_valid(config)]


def _is_valid(config: ClusterConfig) -> bool:
    try:
        effective_rules(config)
    except ConfigurationError:
        return False
    return True


def _all_votes(sizes: Iterable[int], values: Sequence[int]) -> Iterator[tuple[int, ...]]:
    for size in sizes:
        yield from itertools.combinations_with_replacement(values, size)


FEW = [(1,) * 2, (1,) * 3, (1,) * 4, (1,) * 5, (1, 2), (1, 1, 2), (1, 2, 3), (0, 1, 2)]
MANY = [*_all_votes((2, 3, 4), (1, 2, 3)), *_all_votes((5,), (1, 2)), (1,) * 6, (1,) * 7, (0, 1, 1, 1)]

small_clusters = pytest.mark.parametrize(
    "votes",
    [*FEW, *(pytest.param(votes, marks=pytest.mark.thorough) for votes in MANY if votes not in FEW)],
    ids=lambda votes: "+".join(map(str, votes)),
)


def cmap_keys(config: ClusterConfig) -> dict[str, Value]:
    """Return the keys that corosync would publish for the votes of a configuration."""
    assert config.device is not None
    keys = {"quorum.device.votes": config.device.votes, "quorum.expected_votes": config.expected_votes}
    for position, node in enumerate(config.nodes):
        keys[f"nodelist.node.{position}.nodeid"] = node.nodeid
        keys[f"nodelist.node.{position}.quorum_votes"] = node.votes
    return {key: value for key, value in keys.items() if value is not None}


@dataclass(frozen=True)
class Partition:
    """A partition, and the result of `getinfo` with and without the device's vote."""

    members: frozenset[int]
    was_complete: bool
    with_vote: NodeInfo
    without_vote: NodeInfo


@functools.cache
def partitions(config: ClusterConfig) -> list[Partition]:
    """Return every partition after a cold start, after losing one more node, and after losing all others."""
    found = []
    # Nodes with the same votes are interchangeable, so we run the model for only one choice of them.
    by_votes: dict[tuple[tuple[int, ...], ...], Partition] = {}
    for size in range(1, len(config.nodes) + 1):
        for members in itertools.combinations(config.nodeids, size):
            others = [nodeid for nodeid in config.nodeids if nodeid not in members]
            for lost in {(), tuple(others[:1]), tuple(others)}:
                key = (_votes(config, members), _votes(config, lost))
                if key not in by_votes:
                    by_votes[key] = _partition(config, members, lost)
                found.append(replace(by_votes[key], members=frozenset(members)))
    return found


def _votes(config: ClusterConfig, nodeids: Iterable[int]) -> tuple[int, ...]:
    return tuple(sorted(config.node(nodeid).votes for nodeid in nodeids))


def _partition(config: ClusterConfig, members: Sequence[int], lost: Sequence[int]) -> Partition:
    cluster = Cluster(config)
    cluster.up(*members, *lost)
    cluster.kill(*lost)
    conn = cluster.connect(members[0], ServiceKind.VOTEQUORUM)
    cluster.request(conn, QdeviceRegister("device"))
    infos = []
    for vote in (True, False):
        cluster.request(conn, QdevicePoll("device", vote, cluster.node(members[0]).ring_id))
        [(_, response)] = cluster.request(conn, GetInfo(0))
        infos.append(response.value)
    was_complete = len(members) + len(lost) == len(config.nodes)
    return Partition(frozenset(members), was_complete, *infos)


def can_coexist(with_vote: Iterable[Partition], without_vote: Sequence[Partition]) -> bool:
    """Return whether two of these partitions can exist simultaneously, if at most one has the vote."""
    voteless = {partition.members for partition in without_vote}
    everyone = voteless | {partition.members for partition in with_vote}
    return any(first.isdisjoint(second) for first in everyone for second in voteless)


def can_split(every: Sequence[Partition]) -> bool:
    """Return whether two partitions can be quorate with a device that votes for at most one."""
    return can_coexist(
        [partition for partition in every if partition.with_vote.quorate],
        [partition for partition in every if partition.without_vote.quorate],
    )
