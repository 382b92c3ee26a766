"""cpg multicasts that wait for the token."""

from __future__ import annotations

import pytest

from tests.cluster.support import sent_to
from votequorum_ipc.cluster import Cluster, ClusterConfig, ServiceKind
from votequorum_ipc.cluster.messages import CpgJoin, CpgMcast
from votequorum_ipc.types import CpgConfchg, CpgMessage, CpgReason


class Group:
    """Three nodes, each with one member of a group."""

    def __init__(self):
        self.cluster = Cluster(ClusterConfig.of(3), detection_delay=True)
        self.cluster.up(1, 2, 3)
        self.cluster._hold_cpg_multicasts()
        self.conns = {node: self.cluster.connect(node, ServiceKind.CPG) for node in (1, 2, 3)}
        for conn in self.conns.values():
            self.cluster.request(conn, CpgJoin("group", 100, False))
        self.cluster._pass_token()

    def send(self, *messages):
        """Send each message from the node that its first digit names."""
        for message in messages:
            assert self.cluster.request(self.conns[int(message[0])], CpgMcast(message.encode())) == []

    def rotate(self):
        """Return the messages that each node receives."""
        outputs = self.cluster._pass_token()
        received = {}
        for node, conn in self.conns.items():
            events = sent_to(conn, outputs)
            received[node] = [event.message.decode() for event in events if isinstance(event, CpgMessage)]
        return received


@pytest.fixture
def group():
    return Group()


def test_order_follows_token(group):
    orders = set()
    for _ in range(3):
        group.send("3a", "2a", "3b", "1a")
        received = group.rotate()
        assert received[1] == received[2] == received[3]
        orders.add(" ".join(received[1]))
    assert orders == {"1a 2a 3a 3b", "2a 3a 3b 1a", "3a 3b 1a 2a"}


def test_broken_ring_delivers_later(group):
    group.send("1a")
    group.cluster.pause(3)
    group.send("1b")
    assert group.rotate() == {1: [], 2: [], 3: []}
    group.cluster.settle()
    assert group.rotate() == {1: ["1a", "1b"], 2: ["1a", "1b"], 3: []}


def test_crash_drops_queue(group):
    group.cluster.partition({3})
    group.send("3a")
    group.cluster.kill(3)
    group.cluster.up(3)
    group.cluster.heal()
    group.cluster.request(group.cluster.connect(3, ServiceKind.CPG), CpgJoin("group", 100, False))
    group.cluster.settle()
    outputs = group.cluster._pass_token()
    assert [type(event) for event in sent_to(group.conns[1], outputs)] == [CpgConfchg]


def test_clean_shutdown_sends_queue(group):
    group.send("3a")
    message, change, *_ = sent_to(group.conns[1], group.cluster.leave(3))
    assert message.message == b"3a"
    assert list(change.left.values()) == [CpgReason.PROCDOWN]
