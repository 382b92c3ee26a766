"""Each caveat and assumption appears if its condition holds, and not in the nearest case where it doesn't."""

from __future__ import annotations

import pytest

from votequorum_ipc.check import DeviceKind
from votequorum_ipc.check._configuration.quorum_calculator import HealthyCluster
from votequorum_ipc.check._verdicts.caveats import caveat, conflicts_with_lease, device_assumption
from votequorum_ipc.check.events import DeviceReturns
from votequorum_ipc.check.partitions import Side
from votequorum_ipc.check.scenario import StoryStep
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig, NodeConfig
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf

from .configurations import conf

CUSTOM = DeviceConfig("custom", votes=1)
PAIR = ClusterConfig.of(2, device=CUSTOM)
WAITING_PAIR = ClusterConfig.of(2, device=CUSTOM, wait_for_all=True)
THREE = ClusterConfig.of(3, device=DeviceConfig())


def voted(*members):
    return Side(members, quorate=members, voted_for=members)


def refused(*members):
    return Side(members, quorate=())


def step(*sides, event=None):
    return StoryStep.of(event, sides, THREE)


WITHHELD_VOTES = {
    "exclusive": (WAITING_PAIR, DeviceKind.EXCLUSIVE, [refused(1, 2)], True),
    "careless": (WAITING_PAIR, DeviceKind.CARELESS, [refused(1, 2)], True),
    "never votes": (WAITING_PAIR, DeviceKind.NONE, [refused(1, 2)], False),
    "split": (WAITING_PAIR, DeviceKind.EXCLUSIVE, [refused(1), refused(2)], False),
    "quorate": (PAIR, DeviceKind.EXCLUSIVE, [Side((1, 2), quorate=(1, 2))], False),
    "has the vote": (WAITING_PAIR, DeviceKind.CARELESS, [Side((1, 2), quorate=(), voted_for=(1,))], False),
    "too few votes": (ClusterConfig.of(2, device=CUSTOM, expected_votes=9), None, [refused(1, 2)], False),
}


@pytest.mark.parametrize(("config", "kind", "sides", "applies"), WITHHELD_VOTES.values(), ids=WITHHELD_VOTES)
def test_caveat_for_withheld_vote(config, kind, sides, applies):
    story = (StoryStep.of(None, [], config), StoryStep.of(None, sides, config))
    assert ("withhold its vote" in caveat(HealthyCluster(config, kind), story)) == applies


ALONE = step(voted(1))
WHOLE = step(voted(1, 2, 3))
APART = step(voted(1), refused(2), refused(3))
SECOND_VOTE = step(voted(1), voted(2, 3))
SECOND_VOTES = {
    "refused since start": ((ALONE, APART, SECOND_VOTE), True),
    "refused since recovery": (
        (
            step(refused(1), refused(2), refused(3)),
            step(*APART.sides, event=DeviceReturns((1,))),
            SECOND_VOTE,
        ),
        True,
    ),
    "had the vote": ((ALONE, WHOLE, APART, SECOND_VOTE), False),
    "one had the vote": ((step(voted(1, 2)), APART, SECOND_VOTE), False),
    "just started": ((ALONE, ALONE, SECOND_VOTE), False),
    "holder crashed": ((ALONE, APART, step(voted(2, 3))), False),
    "still refused": ((ALONE, APART, step(voted(1), refused(2, 3))), False),
}


@pytest.mark.parametrize(("story", "applies"), SECOND_VOTES.values(), ids=SECOND_VOTES)
def test_caveat_for_refused_nodes(story, applies):
    assert ("it has refused" in caveat(HealthyCluster(THREE, DeviceKind.LMS), story)) == applies


def test_only_lms_refuses_newcomers():
    assert caveat(HealthyCluster(THREE, DeviceKind.CARELESS), (ALONE, APART, SECOND_VOTE)) == ""


def test_usual_vote_has_no_caveat():
    """2nodelms votes for the tie breaker whether or not it waits for both reports."""
    story = (StoryStep.of(None, [voted(1, 2)], PAIR), StoryStep.of(None, [voted(1), refused(2)], PAIR))
    assert caveat(HealthyCluster(PAIR, DeviceKind.TWO_NODE_LMS), story) == ""


def test_caveat_for_message_order():
    """Node 1 leaves while node 3 joins. In the usual order, the new majority has quorum."""
    cluster = HealthyCluster(ClusterConfig.of(3, wait_for_all=True))
    start = (step(Side((1, 2, 3), quorate=(1, 2, 3))), step(Side((1, 2), quorate=(1, 2)), refused(3)))
    assert caveat(cluster, (*start, step(refused(1), Side((2, 3), quorate=(2, 3))))) == ""
    assert "in an order" in caveat(cluster, (*start, step(refused(1), refused(2, 3))))


@pytest.mark.parametrize(
    ("votes", "absent", "needs_vote"),
    [
        ([1], [], True),
        ([2], [], False),
        ([1, 1, 1, 1], [], False),
        ([1, 1, 1, 1], [4], True),
        ([1, 1, 2], [], True),
    ],
    ids=str,
)
def test_survival_assumes_the_vote(votes, absent, needs_vote):
    nodes = tuple(NodeConfig(nodeid, count) for nodeid, count in enumerate(votes, 1))
    cluster = HealthyCluster(ClusterConfig(nodes, device=CUSTOM), absent=absent)
    assumption = device_assumption(cluster, survives=True, cannot_split=False)
    assert assumption == ("the quorum device votes for the surviving nodes" if needs_vote else "")


def test_bad_news_assumes_nothing():
    assert device_assumption(HealthyCluster(PAIR), survives=False, cannot_split=False) == ""


def test_lms_survival_allows_pauses():
    assumption = device_assumption(HealthyCluster(PAIR, DeviceKind.LMS), survives=True, cannot_split=False)
    assert assumption == "the quorum device votes like corosync-qnetd with lms"


def test_assumed_qnetd_is_no_lease():
    assert not conflicts_with_lease(WAITING_PAIR, DeviceKind.FFSPLIT)


def test_configured_qnetd_is_no_lease():
    text = conf(2, "wait_for_all: 1", "device {", "model: net", "votes: 1", "net {", "host: q", "}", "}")
    assert not conflicts_with_lease(parse_corosync_conf(text).cluster, DeviceKind.EXCLUSIVE)
