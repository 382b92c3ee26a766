"""The model against real clusters of three nodes with wait_for_all, as recorded by `record_scenarios`.

`recorded_scenarios.json` has 28 scenarios in which vqsim and the model disagree. It was recorded on corosync
3.1.7, with the `--record` option.
"""

from __future__ import annotations

import collections
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.config import Config, Node
from harness.waiting import eventually
from tests.conftest import StartCluster
from votequorum_ipc.cluster.cluster import usually_speaks_first

from .observed import ReplayCluster, Ring, in_order, rings_in
from .record_scenarios import Recording, Reports, apply_step, config_of, from_json, model_reports

RECORDED = [
    from_json(each) for each in json.loads(Path(__file__).with_name("recorded_scenarios.json").read_text())
]

Change = Callable[[Ring], Ring]


def as_observed(ring: Ring) -> Ring:
    return ring


def without_order(ring: Ring) -> Ring:
    """Return the ring without its message order, so that the model chooses the order."""
    return ring._replace(senders=())


def follow(recording: Recording, change: Change) -> list[Reports]:
    """The model's reports after each step."""
    model = ReplayCluster(config_of(recording.options))
    reports = []
    for step, rings in zip(recording.steps, recording.rings, strict=True):
        apply_step(model, step, [change(ring) for ring in rings])
        reports.append(model_reports(model))
    return reports


@pytest.mark.parametrize("change", [as_observed, without_order])
@pytest.mark.parametrize("recording", RECORDED)
def test_simulator_matches_recorded_clusters(recording: Recording, change: Change) -> None:
    assert follow(recording, change) == recording.reports


def default_order(members: tuple[int, ...]) -> tuple[int, ...]:
    """Return the model's default message order."""
    first = usually_speaks_first(members)
    return members[first:] + members[:first]


def test_node_order_during_sync_matches_real_cluster() -> None:
    rings = {ring for recording in RECORDED for step in recording.rings for ring in step}
    assert {len(ring.members) for ring in rings} == {1, 2, 3}
    assert [ring for ring in rings if ring.senders != default_order(ring.members)] == []


@pytest.mark.thorough
def test_model_predicts_corosync_message_order(start_cluster: StartCluster) -> None:
    """Excluded from `make test`, because on a busy machine a different node may send first."""
    nodeids = (1, 2, 3, 4, 5)
    real = start_cluster(Config(nodes=tuple(map(Node, nodeids)), debug=True))

    def heard() -> list[tuple[int, ...]]:
        """The order of the last ring, from each node's log."""
        last = (ring for node in real for ring in [*rings_in(node.log_text())][-1:])
        return [ring.senders for ring in last if ring.members == nodeids]

    orders = eventually(lambda: (found := heard())[4:] and found, otherwise=real.describe)
    # A node that starts late may have missed the first messages from the others.
    [(order, _)] = collections.Counter(orders).most_common(1)
    assert order == default_order(nodeids)


LOG = """\
notice  [QUORUM] Sync members[2]: 1 2
notice  [QUORUM] Sync joined[1]: 1
notice  [TOTEM ] A new membership (1.12) was formed. Members joined: 1
debug   [VOTEQ ] got nodeinfo message from cluster node 1
debug   [VOTEQ ] Sending nodelist callback. ring_id = 1.12
debug   [VOTEQ ] got nodeinfo message from cluster node 2
debug   [VOTEQ ] got nodeinfo message from cluster node 2
debug   [VOTEQ ] got nodeinfo message from cluster node 1
notice  [QUORUM] Members[2]: 1 2
notice  [QUORUM] Sync members[1]: 2
notice  [QUORUM] Sync members[3]: 1 2 3
debug   [VOTEQ ] Sending nodelist callback. ring_id = 1.1e
debug   [VOTEQ ] got nodeinfo message from cluster node 1
"""


def test_memberships_are_parsed_from_corosync_log() -> None:
    (ring,) = rings_in(LOG)
    assert ring == Ring(0x12, (1, 2), (2, 1))


def test_membership_history_is_rebuilt_from_logs() -> None:
    """The memberships from the logs of all nodes are deduplicated and sorted."""
    later = LOG + "notice  [QUORUM] Members[3]: 1 2 3\n"
    assert in_order([later, LOG]) == [Ring(0x12, (1, 2), (2, 1)), Ring(0x1E, (1, 2, 3), (1,))]
