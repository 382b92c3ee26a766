"""Replay `check`'s scenarios for lms on real corosync, corosync-qdevice and corosync-qnetd."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator

import pytest

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.host import Host, Process
from harness.waiting import eventually
from tests.conftest import StartCluster
from tests.qdevice.support import require_program
from votequorum_ipc.check import DeviceKind, Verdict, check
from votequorum_ipc.check.events import Network
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180), pytest.mark.extended]

SUBNET = "203.0.113"
"""The network to corosync-qnetd (TEST-NET-3 of RFC 5737). It stays up when the cluster's network splits."""

QNETD = f"{SUBNET}.254"


def ip(host: Host, *lines: str) -> None:
    host.run(["ip", "-batch", "-"], input="\n".join(lines) + "\n", check=True)


class Lms:
    """A cluster whose nodes each have a cable of their own to corosync-qnetd."""

    def __init__(self, real: Cluster) -> None:
        self.real = real
        self.devices: dict[int, Process] = {}
        server = real.switch.host
        for nodeid, node in real.nodes.items():
            ip(
                server,
                f"link add qnet{nodeid} type veth peer name eth1 netns {node.host.pid}",
                f"address add {QNETD}/32 dev qnet{nodeid}",
                f"link set qnet{nodeid} up",
                f"route add {SUBNET}.{nodeid}/32 dev qnet{nodeid}",
            )
            ip(node.host, f"address add {SUBNET}.{nodeid}/24 dev eth1", "link set eth1 up")
        server.run(["mkdir", "/run/corosync-qnetd"], check=True)
        self.log = server.directory / "qnetd.log"
        self.log.touch()  # we may read the log before the new process has opened it
        self.qnetd = server.start(["corosync-qnetd", "-f", "-d", "-s", "off"], self.log)
        eventually(lambda: "QNetd ready" in self.log.read_text(), otherwise=self.log.read_text)

    def start_device(self, nodeid: int) -> None:
        node = self.real[nodeid]
        node.run(["mkdir", "-p", "/run/corosync-qdevice"], check=True)
        self.devices[nodeid] = node.host.start(["corosync-qdevice", "-f"], node.directory / "qdevice.log")

    def kill_device(self, nodeid: int) -> None:
        device = self.devices.pop(nodeid)
        device.signal(signal.SIGKILL)
        device.wait()

    def wait_for(self, partitions: list[tuple[int, ...]], quorate: set[int]) -> None:
        def is_reached() -> bool:
            statuses = self.real.statuses()
            for members in partitions:
                for nodeid in members:
                    status = statuses[nodeid]
                    if not status or (status.members, status.quorate) != (members, nodeid in quorate):
                        return False
            return True

        eventually(is_reached, otherwise=self.real.describe)


@pytest.fixture
def start_lms(start_cluster: StartCluster) -> Iterator[Callable[..., Lms]]:
    require_program("corosync-qdevice", "corosync-qdevice")
    require_program("corosync-qnetd", "corosync-qnetd")
    started: list[Lms] = []

    def start(count: int, **totem: int) -> Lms:
        device = Device(votes=None, options={"host": QNETD, "tls": "off", "algorithm": "lms"})
        nodes = tuple(Node(nodeid) for nodeid in range(1, count + 1))
        lms = Lms(start_cluster(Config(nodes=nodes, device=device, totem=totem)))
        started.append(lms)
        for node in nodes:
            lms.start_device(node.nodeid)
        eventually(
            lambda: all((node.info() or {}).get("total_votes") == 2 * count - 1 for node in lms.real),
            otherwise=lms.real.describe,
        )
        return lms

    yield start
    for lms in started:
        for nodeid in list(lms.devices):
            lms.kill_device(nodeid)
        lms.qnetd.signal(signal.SIGKILL)
        lms.qnetd.wait()


def split_brain(nodes: int) -> Verdict:
    report = check(ClusterConfig.of(nodes, device=DeviceConfig()), device=DeviceKind.LMS)
    return report.verdicts_on("split brain")[0]


def test_three_nodes_split_as_predicted(start_lms: Callable[[int], Lms]) -> None:
    verdict = split_brain(3)
    assert verdict.answer == "happens"
    lms = start_lms(3)
    for step in verdict.stories[0][1:]:
        assert isinstance(step.event, Network)
        lms.real.partition(*step.event.groups)
        lms.wait_for(list(step.event.groups), set(step.quorate))


def test_node_that_restarts_alone_is_refused(start_lms: Callable[[int], Lms]) -> None:
    """Node 1 would win a tie, but node 2 already has the vote."""
    assert split_brain(2).answer == "cannot happen"
    lms = start_lms(2)
    lms.kill_device(1)
    lms.real[1].discard()
    lms.wait_for([(2,)], quorate={2})
    lms.real.partition([1], [2])
    lms.real[1].start()
    lms.real[1].wait_ready()
    lms.start_device(1)
    eventually(lambda: "another active partition exists" in lms.log.read_text(), otherwise=lms.log.read_text)
    lms.wait_for([(1,), (2,)], quorate={2})


@pytest.mark.thorough
def test_two_nodes_split_after_a_pause(start_lms: Callable[..., Lms]) -> None:
    """This is why `check` states the assumption that no node is paused."""
    # The device must reconnect to corosync-qnetd before its node has formed a new ring.
    lms = start_lms(2, token=10_000)
    lms.devices[1].signal(signal.SIGSTOP)
    with lms.real[1].frozen():
        lms.real.partition([1], [2])

        def continues_alone() -> bool:
            status = lms.real[2].status()
            return status is not None and status.members == (2,) and status.quorate

        eventually(continues_alone, within=90)
        lms.devices[1].signal(signal.SIGCONT)
    lms.wait_for([(1,), (2,)], quorate={1, 2})
