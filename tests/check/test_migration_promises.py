"""Follow random plans of `check --from` in the quorum model, and verify each of their promises.

The planner only does arithmetic on the two files, whereas the model exchanges votequorum's messages. The
device always votes. tests/against_corosync/plan_sweep.py does the same on real nodes, with real devices.
"""

from __future__ import annotations

import copy
import itertools
import random
import re

import pytest

from tests.against_corosync.migrations import failures_within, file_of_step, mentions_device, plan_for
from tests.against_corosync.random_files import OPTIONS, Settings, draw_edit, draw_settings
from votequorum_ipc import InfoFlags, QuorumNotification
from votequorum_ipc.cluster import Cluster, Disk
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.cluster.messages import (
    GetInfo,
    QdevicePoll,
    QdeviceRegister,
    QdeviceUnregister,
    ServiceKind,
    TrackStart,
)

ALL_OPTIONS = (*OPTIONS, "wait_for_all", "auto_tie_breaker")
SEED = 10_000


def config_of(file):
    return parse_corosync_conf(file.render("/state")).cluster


class ModelReader:
    """Does what a step says, in the model. `first_sender` selects the node that announces its votes first."""

    def __init__(self, old, new, first_sender):
        self.new = new
        self.first_sender = first_sender
        self.cluster = Cluster(config_of(old))
        self.connections = {}
        self.devices = set()
        self.losses = set()
        self.start(old.ids, with_device=old.has_lease or old.algorithm)
        self.losses.clear()

    def follow(self, text):
        """Carry out a step, and return the lowest margin."""
        text = text.partition(": ")[0]
        nodeids = list(self.cluster.nodes)
        if node := re.search(r"on node (\d)", text):
            nodeids = [int(node[1])]

        if text.startswith("restart corosync"):
            return min(self.restart(nodeid, text) for nodeid in nodeids)
        if text.startswith("stop corosync "):
            self.stop(nodeids)
        elif text.startswith("stop "):
            self.stop_devices(nodeids)
        elif text.startswith("delete "):
            self.cluster.disks.update((nodeid, Disk()) for nodeid in self.new.ids)
        elif "corosync-cfgtool -R" in text:
            self.reload(file_of_step(text, self.new))
            if "twice" in text:
                self.reload(file_of_step(text, self.new))
        elif text.startswith("install the new file and start"):
            self.reload(self.new)
            self.start(self.new.ids, with_device=mentions_device(text))
        elif text.startswith("start corosync on"):
            self.start(nodeids, with_device=mentions_device(text))
        else:
            self.start_devices(nodeids)
        return self.margin()

    def margin(self):
        infos = [self.request(nodeid, GetInfo()).value for nodeid in self.cluster.nodes]
        if not infos or not all(info.quorate for info in infos):
            return -1
        if any(info.flags & InfoFlags.AUTO_TIE_BREAKER for info in infos):
            return self.margin_by_trial()
        spare = min(info.total_votes - info.quorum for info in infos)
        return failures_within(spare, [info.node_votes for info in infos])

    def margin_by_trial(self):
        """Crash each set of nodes in a copy of the cluster. This is slow, but it allows for a tie breaker."""
        nodeids = list(self.cluster.nodes)
        for count in range(1, len(nodeids)):
            for crashed in itertools.combinations(nodeids, count):
                cluster = copy.deepcopy(self.cluster)
                cluster.kill(*crashed)
                if not all(node.quorate for node in cluster.nodes.values()):
                    return count - 1
        return len(nodeids) - 1

    def reload(self, file):
        members = tuple(self.cluster.nodes)
        if members:
            self.cluster.speaks_first[members] = self.first_sender % len(members)
        self.record(self.cluster.reload(config_of(file)))

    def restart(self, nodeid, text):
        self.stop([nodeid])
        margin = self.margin()
        self.start([nodeid], with_device=mentions_device(text))
        return margin

    def start(self, nodeids, with_device):
        self.record(self.cluster.up(*nodeids))
        self.poll_devices()
        for nodeid in nodeids:
            self.connections[nodeid] = self.cluster.connect(nodeid, ServiceKind.VOTEQUORUM)
        if with_device:
            self.start_devices(nodeids)
        for nodeid in nodeids:
            self.cluster.request(self.connections[nodeid], TrackStart())

    def stop(self, nodeids):
        self.devices.difference_update(nodeids)
        self.record(self.cluster.leave(*nodeids))
        self.poll_devices()

    def start_devices(self, nodeids):
        for nodeid in nodeids:
            self.request(nodeid, QdeviceRegister("device"))
        self.devices.update(nodeids)
        self.poll_devices()

    def stop_devices(self, nodeids):
        for nodeid in nodeids:
            self.request(nodeid, QdeviceUnregister("device"))
        self.devices.difference_update(nodeids)

    def poll_devices(self):
        for nodeid in sorted(self.devices):
            self.request(nodeid, QdevicePoll("device", True, self.cluster.node(nodeid).ring_id))

    def request(self, nodeid, request):
        outputs = self.cluster.request(self.connections[nodeid], request)
        self.record(outputs)
        [response] = [output for _, output in outputs if getattr(output, "request", None) == request]
        return response

    def record(self, outputs):
        for connection, output in outputs:
            if isinstance(output, QuorumNotification) and not output.quorate:
                self.losses.add(connection.nodeid)


def broken_promises(old, new):
    """Yield a description of each promise that fails with some order of the nodes' messages."""
    plan = plan_for(old.file(), new.file())
    for first_sender in range(max(len(old.votes), len(new.votes))):
        reader = ModelReader(old.file(), new.file(old), first_sender)
        was_quorate = True
        for number, step in enumerate(plan.steps, 1):
            reader.losses.clear()
            margin = reader.follow(step.text)
            if reader.losses and was_quorate and step.is_quorate and not plan.risks_quorum:
                yield f"from {old} to {new}: loss of quorum in step {number}"
            if margin < step.survives:
                yield f"from {old} to {new}: margin {margin} instead of {step.survives} after step {number}"
            was_quorate = step.is_quorate
        if plan.steps and reader.cluster.config != config_of(new.file()):
            yield f"from {old} to {new}: the steps don't lead to the new file"


def one_vote_each(*nodeids, **settings):
    return Settings(votes=dict.fromkeys(nodeids, 1), **settings)


@pytest.mark.parametrize("option", ["expected_votes_tracking", "allow_downscale"])
def test_added_node_obeys_expected_votes(option):
    """The other nodes ignore `expected_votes` until they restart without tracking."""
    old = one_vote_each(1, 2, option=option)
    new = one_vote_each(1, 2, 3, expected_votes=4)
    assert list(broken_promises(old, new)) == []


def test_added_node_can_keep_old_quorum():
    old = one_vote_each(2, 5, device="lms", option="expected_votes_tracking")
    new = one_vote_each(1, 3, 5, device="lms", option="wait_for_all")
    assert list(broken_promises(old, new)) == []


@pytest.mark.extended
@pytest.mark.parametrize(
    "count", [pytest.param(200, marks=pytest.mark.slow), pytest.param(10_000, marks=pytest.mark.thorough)]
)
@pytest.mark.timeout(1800)
def test_promises_hold_in_the_model(count):
    rng = random.Random(SEED)
    old = draw_settings(rng, ALL_OPTIONS)
    for _ in range(count):
        new = draw_edit(rng, old, ALL_OPTIONS)
        assert list(broken_promises(old, new)) == []
        old = new
