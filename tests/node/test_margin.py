"""Checks the computed margin against a brute-force search over all sets of failures in the cluster model."""

from __future__ import annotations

import copy
from dataclasses import dataclass
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.cluster.support import DEVICE, info, quorate, started
from votequorum_ipc.cluster import (
    Cluster,
    ClusterConfig,
    DeviceConfig,
    NodeConfig,
    QdeviceMasterWins,
    QdevicePoll,
    QdeviceRegister,
    ServiceKind,
    TieBreaker,
)
from votequorum_ipc.node.margin import margin
from votequorum_ipc.types import Margin


@dataclass(frozen=True)
class Running:
    """A cluster whose device votes for some nodes."""

    cluster: Cluster
    voted_for: frozenset[int]
    master_wins: bool = False

    def polled(self) -> Running:
        for nodeid, node in self.cluster.nodes.items():
            conn = self.cluster.connect(nodeid, ServiceKind.VOTEQUORUM)
            self.cluster.request(conn, QdeviceRegister(DEVICE))
            self.cluster.request(conn, QdeviceMasterWins(DEVICE, self.master_wins))
            self.cluster.request(conn, QdevicePoll(DEVICE, nodeid in self.voted_for, node.ring_id))
        return self

    def without(self, lost: tuple[int, ...]) -> Running:
        """Return a copy of the cluster in which the given nodes have failed."""
        after = Running(copy.deepcopy(self.cluster), self.voted_for, self.master_wins)
        after.cluster.kill(*lost)
        return after.polled() if self.cluster.rules.has_device else after

    def goes_on_without(self, lost: tuple[int, ...]) -> bool:
        return bool(quorate(self.without(lost).cluster))

    def survived(self) -> int:
        """Return how many arbitrary nodes can fail without losing quorum, by trying every set."""
        nodeids = tuple(self.cluster.nodes)
        return next(
            size - 1
            for size in range(1, len(nodeids) + 1)
            if not all(map(self.goes_on_without, combinations(nodeids, size)))
        )

    def told(self, local: int) -> Margin:
        """Compute the margin from the `getinfo` results that node `local` reports for each member."""
        infos = {nodeid: info(self.cluster, local, of=nodeid) for nodeid in self.cluster.nodes}
        breaker = self.cluster.rules.tie_breaker
        listed = self.cluster.rules.tie_breaker_nodes
        return margin(infos, local, listed if breaker is TieBreaker.LIST else breaker)


def whole(config: ClusterConfig) -> Running:
    """Return a cluster in which all nodes are up, and the device votes for all of them."""
    running = Running(started(config), frozenset(config.nodeids))
    return running.polled() if config.device is not None else running


@st.composite
def clusters(draw: st.DrawFn) -> Running:
    """Generate clusters with arbitrary options, failed nodes and device votes."""
    count = draw(st.integers(1, 5))
    votes = draw(st.sampled_from([(1,), (1,), (0, 1, 2, 3), (1, 200)]))
    nodes = tuple(NodeConfig(at, votes=draw(st.sampled_from(votes))) for at in range(1, count + 1))
    breakers: list[TieBreaker | tuple[int, ...]] = [*list(TieBreaker)[:3], (2, 1)]
    if draw(st.booleans()) and count > 1:
        config = ClusterConfig(nodes, device=DeviceConfig(votes=draw(st.integers(1, 3))))
        voted_for = draw(st.frozensets(st.sampled_from(config.nodeids)))
        running = Running(started(config), voted_for, draw(st.booleans())).polled()
    else:
        config = ClusterConfig(
            nodes,
            two_node=draw(st.booleans()),
            auto_tie_breaker=draw(st.sampled_from(breakers)),
            wait_for_all=draw(st.booleans()),
        )
        running = Running(started(config), frozenset())
    lost = tuple(draw(st.sets(st.sampled_from(config.nodeids), max_size=count - 1)))
    return running.without(lost) if lost else running


@settings(max_examples=10, deadline=None)
@given(clusters())
def test_failure_tolerance_matches_brute_force(running: Running) -> None:
    for local, node in running.cluster.nodes.items():
        found = running.told(local)
        assert found.quorate == node.quorate
        if node.quorate:
            assert found.nodes == running.survived()
            assert len(found.fatal) == found.nodes + 1
            assert not running.goes_on_without(found.fatal)
            alone = [one for one in running.cluster.nodes if not running.goes_on_without((one,))]
            assert list(found.alone) == alone
            if found.strict:
                larger = combinations(running.cluster.nodes, found.nodes + 1)
                assert not any(map(running.goes_on_without, larger))


def test_inquorate_partition_tolerates_no_failure() -> None:
    assert whole(ClusterConfig.of(3)).without((2, 3)).told(1) == Margin(False)


@pytest.mark.parametrize(
    ("config", "strict"),
    [
        (ClusterConfig.of(3), True),
        (ClusterConfig.of(5), True),
        (ClusterConfig((NodeConfig(1, votes=3), *(NodeConfig(at) for at in (2, 3, 4, 5)))), False),
    ],
)
def test_summary_lists_critical_nodes(config: ClusterConfig, strict: bool) -> None:
    """If any set of that size is fatal (`strict`), `str()` doesn't list an example."""
    found = whole(config).told(1)
    assert found.strict == strict
    assert all(str(node) in str(found) for node in found.fatal) != strict


def test_reports_if_quorum_survives_device_loss() -> None:
    two = whole(ClusterConfig.of(2, device=DeviceConfig(votes=1)))
    assert two.told(1).device is True
    assert two.without((2,)).told(1).device is False


def test_fatal_set_includes_the_qdevice_holder() -> None:
    """The node that has the device's vote is part of the fatal set."""
    config = ClusterConfig.of(4, device=DeviceConfig(votes=1))
    running = Running(started(config), frozenset({1})).polled()
    assert running.told(2) == Margin(True, 1, (1, 4), (), True, standby=True)


@pytest.mark.parametrize("votes", [(1, 1), (1, 1, 1), (1, 1, 1, 1), (1, 1, 1, 1, 1), (2, 1, 1, 1), (3, 1)])
@pytest.mark.parametrize("device_votes", [1, 2])
def test_reservation_if_device_is_needed(votes: tuple[int, ...], device_votes: int) -> None:
    nodes = tuple(NodeConfig(nodeid, count) for nodeid, count in enumerate(votes, 1))
    device = DeviceConfig(votes=device_votes)
    running = whole(ClusterConfig(nodes, device=device, expected_votes=sum(votes) + device_votes))
    found = running.told(1)
    without_vote = Running(running.cluster, frozenset()).survived()
    assert found.unconditional == without_vote
    assert ("if the quorum device" in str(found)) == (without_vote < running.survived())
