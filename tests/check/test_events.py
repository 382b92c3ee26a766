"""A counterexample names the event that led to each state, including those that few reports show."""

from __future__ import annotations

import pytest

from votequorum_ipc.check import Bounds, DeviceKind, Property, check
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig

WITH_DEVICE = ClusterConfig.of(2, device=DeviceConfig(votes=1))
OPERATOR = {"operator": True}
FFSPLIT = {"device": DeviceKind.FFSPLIT}


def quorate(situation):
    return [nodeid for side in situation.partitions for nodeid in side.quorate]


def has_vote(situation):
    return any(side.voted_for for side in situation.partitions)


def same_nodes(before, after):
    return [side.members for side in before.partitions] == [side.members for side in after.partitions]


def gains_quorum(before, after):
    return same_nodes(before, after) and not quorate(before) and quorate(after)


def loses_vote(before, after):
    return same_nodes(before, after) and has_vote(before) and not has_vote(after)


def device_recovers(before, after):
    return after.device_works and not before.device_works


def recovers_without_voting(before, after):
    return device_recovers(before, after) and not has_vote(after)


def three_become_two(before, after):
    return (len(before.partitions), len(after.partitions)) == (3, 2) and not after.down


def half_is_quorate(before, after):
    return len(after.down) == 2 and quorate(after)


def waiting_ends(before, after):
    return gains_quorum(before, after) and len(quorate(after)) == 2


CASES = {
    "the network partially heals: 1 | 2 3": (ClusterConfig.of(3), three_become_two, {}),
    "is shut down cleanly": (
        ClusterConfig.of(4, allow_downscale=True, expected_votes=2),
        half_is_quorate,
        {},
    ),
    "the operator sets expected votes to 1 on node 2": (ClusterConfig.of(2), gains_quorum, OPERATOR),
    "the operator cancels wait_for_all on nodes 2 and 3": (
        ClusterConfig.of(3, wait_for_all=True),
        waiting_ends,
        OPERATOR,
    ),
    "the device stops voting": (WITH_DEVICE, loses_vote, {"device": DeviceKind.EXCLUSIVE}),
    "the quorum device recovers and votes for nodes 1 and 2": (WITH_DEVICE, device_recovers, FFSPLIT),
    "the quorum device recovers": (WITH_DEVICE, recovers_without_voting, FFSPLIT),
}
"""Maps the end of an event's text to a cluster, a change that needs the event, and `check`'s options."""


@pytest.mark.slow
@pytest.mark.parametrize("text", CASES)
def test_counterexample_names_event(text):
    config, change, options = CASES[text]
    wanted = Property("wanted", "", lambda _: None, lambda *states: "found" if change(*states) else None)
    report = check(config, properties=[wanted], bounds=Bounds(faults=2, states=200), **options)
    [verdict] = report.verdicts_on("wanted")
    steps = [step.text for step in verdict.stories[0]]
    assert any(step.endswith(text) for step in steps), steps
