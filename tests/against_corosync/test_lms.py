"""Replay `check`'s scenarios for lms on real corosync, corosync-qdevice and corosync-qnetd."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Callable, Iterator

import pytest

from harness.config import Config, Device, Node
from harness.waiting import eventually
from tests.conftest import StartCluster
from votequorum_ipc.check import DeviceKind, Verdict, check
from votequorum_ipc.check.events import Network
from votequorum_ipc.cluster import ClusterConfig, DeviceConfig

from .qnetd_cluster import QNETD, QnetdCluster, with_qnetd

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180), pytest.mark.extended]


@pytest.fixture
def start_lms(start_cluster: StartCluster) -> Iterator[Callable[..., QnetdCluster]]:
    def start(count: int, **totem: int) -> QnetdCluster:
        device = Device(votes=None, options={"host": QNETD, "tls": "off", "algorithm": "lms"})
        nodes = tuple(Node(nodeid) for nodeid in range(1, count + 1))
        real = start_cluster(Config(nodes=nodes, device=device, totem=totem))
        return stack.enter_context(with_qnetd(real, total_votes=2 * count - 1))

    with contextlib.ExitStack() as stack:
        yield start


def split_brain(nodes: int) -> Verdict:
    report = check(ClusterConfig.of(nodes, device=DeviceConfig()), device=DeviceKind.LMS)
    return report.verdicts_on("split brain")[0]


def test_three_nodes_split_as_predicted(start_lms: Callable[[int], QnetdCluster]) -> None:
    verdict = split_brain(3)
    assert verdict.answer == "happens"
    lms = start_lms(3)
    for step in verdict.stories[0][1:]:
        assert isinstance(step.event, Network)
        lms.real.partition(*step.event.groups)
        lms.wait_for(list(step.event.groups), set(step.quorate))


def test_node_that_restarts_alone_is_refused(start_lms: Callable[[int], QnetdCluster]) -> None:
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
def test_two_nodes_split_after_a_pause(start_lms: Callable[..., QnetdCluster]) -> None:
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
