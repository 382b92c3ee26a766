"""Quorum arithmetic, and the options that change it."""

from __future__ import annotations

import pytest

from votequorum_ipc.cluster import Cluster, ClusterConfig, NodeConfig, SetExpected, SetVotes, TieBreaker
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.types import InfoFlags, NodeState

from .support import cluster_of, error, info, quorate, started


@pytest.mark.parametrize(
    ("nodes", "quorum"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4), (8, 5), (9, 5)]
)
def test_quorum_is_strict_majority(nodes: int, quorum: int) -> None:
    assert info(cluster_of(nodes), 1).quorum == quorum


def test_only_majority_is_quorate() -> None:
    cluster = cluster_of(5)
    cluster.partition({1, 2}, {3, 4, 5})
    assert quorate(cluster) == {3, 4, 5}


def test_even_split_has_no_quorum() -> None:
    cluster = cluster_of(4)
    cluster.partition({1, 2}, {3, 4})
    assert quorate(cluster) == set()


def test_votes_are_weighted() -> None:
    cluster = started(ClusterConfig((NodeConfig(1, votes=3), NodeConfig(2), NodeConfig(3))))
    cluster.partition({1}, {2, 3})
    assert quorate(cluster) == {1}


def test_quorum_returns_when_partition_ends() -> None:
    cluster = cluster_of(3)
    cluster.partition({1}, {2}, {3})
    cluster.heal()
    assert quorate(cluster) == {1, 2, 3}


def test_nodes_are_always_quorate_without_provider() -> None:
    cluster = cluster_of(3, provider="")
    cluster.partition({1}, {2, 3})
    assert quorate(cluster) == {1, 2, 3}


def test_cluster_is_quorate_once_majority_is_up() -> None:
    cluster = Cluster(ClusterConfig.of(3))
    cluster.up(1)
    assert quorate(cluster) == set()
    cluster.up(2)
    assert quorate(cluster) == {1, 2}


def test_expected_votes_are_raised_to_total_votes() -> None:
    cluster = cluster_of(5, expected_votes=2)
    assert (info(cluster, 1).highest_expected, info(cluster, 1).quorum) == (5, 3)


def test_required_votes_stay_same_when_nodes_die() -> None:
    cluster = cluster_of(5)
    cluster.kill(4, 5)
    assert (info(cluster, 1).quorum, info(cluster, 1).total_votes) == (3, 3)


def test_joining_node_adopts_expected_votes() -> None:
    cluster = cluster_of(5, expected_votes=2)
    cluster.kill(5)
    cluster.up(5)
    assert info(cluster, 5).node_expected_votes == 5


def test_lost_node_is_marked_dead() -> None:
    cluster = cluster_of(3)
    cluster.kill(3)
    assert info(cluster, 1, of=3).node_state is NodeState.DEAD


# -- two_node --------------------------------------------------------------------------------------------


def test_two_node_keeps_both_halves_quorate() -> None:
    cluster = cluster_of(2, two_node=True)
    cluster.partition({1}, {2})
    assert quorate(cluster) == {1, 2}


def test_two_node_implies_wait_for_all() -> None:
    cluster = Cluster(ClusterConfig.of(2, two_node=True))
    cluster.up(1)
    assert quorate(cluster) == set()


def test_two_node_allows_disabling_wait_for_all() -> None:
    """Without wait_for_all, the first node is quorate as soon as it starts."""
    cluster = Cluster(ClusterConfig.of(2, two_node=True, wait_for_all=False))
    cluster.up(1)
    assert quorate(cluster) == {1}


def test_two_node_is_ignored_with_three_members() -> None:
    cluster = cluster_of(3, two_node=True)
    assert info(cluster, 1).quorum == 2


# -- wait_for_all ----------------------------------------------------------------------------------------


def test_wait_for_all_needs_all_nodes_at_startup() -> None:
    cluster = Cluster(ClusterConfig.of(3, wait_for_all=True))
    cluster.up(1, 2)
    assert quorate(cluster) == set()


def test_wait_for_all_keeps_quorum_if_a_node_dies() -> None:
    cluster = cluster_of(3, wait_for_all=True)
    cluster.kill(3)
    assert quorate(cluster) == {1, 2}


def test_wait_for_all_applies_after_quorum_loss() -> None:
    cluster = cluster_of(5, wait_for_all=True)
    cluster.partition({1, 2}, {3, 4, 5})
    cluster.kill(5)
    cluster.heal()
    assert quorate(cluster) == set()


def test_wait_for_all_ends_when_last_node_rejoins() -> None:
    cluster = cluster_of(3, wait_for_all=True)
    cluster.kill(3)
    cluster.kill(2)
    cluster.up(2)
    assert quorate(cluster) == set()
    cluster.up(3)
    assert quorate(cluster) == {1, 2, 3}


def test_late_joiner_is_exempt_from_wait_for_all() -> None:
    """A node that joins a quorate partition need not wait for the missing nodes."""
    cluster = cluster_of(5, wait_for_all=True)
    cluster.kill(4, 5)
    cluster.up(4)
    assert quorate(cluster) == {1, 2, 3, 4}


def test_cancelling_wait_for_all_grants_quorum() -> None:
    """Canceling on one node affects the whole partition."""
    cluster = Cluster(ClusterConfig.of(3, wait_for_all=True))
    cluster.up(1, 2)
    cluster.cancel_wait_for_all(2)
    assert quorate(cluster) == {1, 2}


# -- last_man_standing -----------------------------------------------------------------------------------


def test_last_man_standing_lowers_expected_votes() -> None:
    cluster = cluster_of(8, last_man_standing=True)
    cluster.kill(6, 7, 8)
    cluster.advance(10)
    assert (info(cluster, 1).node_expected_votes, info(cluster, 1).quorum) == (5, 3)


def test_last_man_standing_waits_for_its_window() -> None:
    cluster = cluster_of(8, last_man_standing=True)
    cluster.kill(6, 7, 8)
    cluster.advance(9.999)
    assert info(cluster, 1).quorum == 5


def test_last_man_standing_requires_two_nodes() -> None:
    cluster = cluster_of(8, last_man_standing=True)
    for lost in ((6, 7, 8), (4, 5), (3,)):
        cluster.kill(*lost)
        cluster.advance(10)
    assert (quorate(cluster), info(cluster, 1).quorum) == ({1, 2}, 2)
    cluster.kill(2)
    assert quorate(cluster) == set()
    cluster.advance(10)
    assert (quorate(cluster), info(cluster, 1).quorum) == (set(), 2)


def test_tie_breaker_keeps_last_node_quorate() -> None:
    """With a tie breaker, last_man_standing can shrink the cluster to a single node."""
    cluster = cluster_of(4, last_man_standing=True, auto_tie_breaker=TieBreaker.LOWEST)
    for lost in (4, 3, 2):
        cluster.kill(lost)
        cluster.advance(10)
    assert (quorate(cluster), info(cluster, 1).quorum) == ({1}, 1)


def test_node_loss_resets_last_man_standing_timer() -> None:
    cluster = cluster_of(8, last_man_standing=True)
    cluster.kill(8)
    cluster.advance(6)
    cluster.kill(7)
    assert cluster.next_deadline() == 16


def test_last_man_standing_requires_quorum() -> None:
    cluster = cluster_of(8, last_man_standing=True)
    cluster.kill(4, 5, 6, 7, 8)
    assert cluster.next_deadline() is None


def test_last_man_standing_window_is_configurable() -> None:
    cluster = cluster_of(3, last_man_standing=True, last_man_standing_window=2500)
    cluster.kill(3)
    assert cluster.next_deadline() == 2.5


def test_weighted_votes_disable_last_man_standing() -> None:
    nodes = (NodeConfig(1), NodeConfig(2), NodeConfig(3, votes=2))
    cluster = started(ClusterConfig(nodes, last_man_standing=True))
    assert InfoFlags.LAST_MAN_STANDING not in info(cluster, 1).flags
    cluster.kill(2)
    assert cluster.next_deadline() is None


# -- auto_tie_breaker ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("tie_breaker", "winners"),
    [
        (TieBreaker.NONE, set()),
        (TieBreaker.LOWEST, {1, 4}),
        (TieBreaker.HIGHEST, {1, 4}),
        ((3, 1), {2, 3}),
        ((4,), {1, 4}),
    ],
)
def test_tie_breaker_decides_even_split(tie_breaker: TieBreaker | tuple[int, ...], winners: set[int]) -> None:
    cluster = cluster_of(4, auto_tie_breaker=tie_breaker)
    cluster.partition({1, 4}, {2, 3})
    assert quorate(cluster) == winners


def test_tie_breaker_prefers_lowest_or_highest_id() -> None:
    for tie_breaker, winners in ((TieBreaker.LOWEST, {1, 2}), (TieBreaker.HIGHEST, {3, 4})):
        cluster = cluster_of(4, auto_tie_breaker=tie_breaker)
        cluster.partition({1, 2}, {3, 4})
        assert quorate(cluster) == winners


def test_tie_breaker_prefers_first_listed_node() -> None:
    """A later node in the list does not count while an earlier node may be in the other half."""
    cluster = cluster_of(4, auto_tie_breaker=(1, 3))
    cluster.partition({1, 2}, {3, 4})
    assert quorate(cluster) == {1, 2}


def test_tie_breaker_falls_back_to_next_node() -> None:
    """If the first listed node is down, the next listed node decides an even split."""
    cluster = cluster_of(4, auto_tie_breaker=(1, 3))
    cluster.kill(1)
    cluster.partition({2}, {3, 4})
    assert quorate(cluster) == {3, 4}


def test_tie_breaker_does_not_override_majority() -> None:
    cluster = cluster_of(5, auto_tie_breaker=TieBreaker.LOWEST, wait_for_all=True)
    cluster.partition({1, 2}, {3, 4, 5})
    assert quorate(cluster) == {3, 4, 5}


def test_tie_breaker_needs_half_of_votes() -> None:
    cluster = cluster_of(4, auto_tie_breaker=TieBreaker.LOWEST)
    cluster.partition({1}, {2, 3, 4})
    assert quorate(cluster) == {2, 3, 4}


def test_tie_breaker_is_ignored_at_cold_start() -> None:
    """Half of the nodes are not quorate if they start alone, even with the lowest node among them."""
    cluster = Cluster(ClusterConfig.of(4, auto_tie_breaker=TieBreaker.LOWEST))
    cluster.up(1, 2)
    assert quorate(cluster) == set()


# -- allow_downscale and expected_votes_tracking ---------------------------------------------------------


def test_allow_downscale_lowers_expected_votes() -> None:
    cluster = cluster_of(5, allow_downscale=True)
    cluster.kill(4, 5)
    error(cluster, 1, SetExpected(3))
    cluster.up(4, 5)
    assert info(cluster, 1).quorum == 3
    cluster.leave(4, 5)
    assert (info(cluster, 1).node_expected_votes, info(cluster, 1).quorum) == (3, 2)


def test_downscale_stops_at_configured_size() -> None:
    cluster = cluster_of(5, allow_downscale=True)
    cluster.leave(4, 5)
    assert info(cluster, 1).quorum == 3


def test_downscale_is_disabled_by_default() -> None:
    """Without allow_downscale, a clean shutdown has the same effect on votes as a crash."""
    left, killed = cluster_of(5), cluster_of(5)
    left.leave(4, 5)
    killed.kill(4, 5)
    assert info(left, 1) == info(killed, 1)


@pytest.mark.parametrize(("tracking", "expected"), [(False, 3), (True, 7)])
def test_stored_expected_votes_survive_restart(tracking: bool, expected: int) -> None:
    cluster = cluster_of(3, expected_votes_tracking=tracking)
    assert error(cluster, 1, SetVotes(1, 5)) is CsErrorCode.OK
    assert info(cluster, 1).node_expected_votes == 7
    cluster.kill(1, 2, 3)
    cluster.up(1)
    assert info(cluster, 1).node_expected_votes == expected


def test_expected_votes_are_stored_on_disk() -> None:
    cluster = cluster_of(3, expected_votes_tracking=True)
    assert {disk.tracked_expected_votes for disk in cluster.disks.values()} == {3}


@pytest.mark.parametrize(("tracking", "expected", "quorum"), [(False, 3, 2), (True, 5, 3)])
def test_setexpected_obeys_expected_votes_tracking_option(tracking: bool, expected: int, quorum: int) -> None:
    """With expected_votes_tracking, setexpected succeeds but cannot go below the stored value."""
    cluster = cluster_of(5, expected_votes_tracking=tracking)
    cluster.kill(4, 5)
    assert error(cluster, 1, SetExpected(3)) is CsErrorCode.OK
    for nodeid in (1, 2, 3):
        assert (info(cluster, nodeid).node_expected_votes, info(cluster, nodeid).quorum) == (expected, quorum)
