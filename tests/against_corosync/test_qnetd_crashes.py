"""`health` and `check` predict whether a real cluster with corosync-qnetd survives the next crash."""

from __future__ import annotations

import json
import signal

import pytest

from harness.config import Config, Device, Node
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually
from tests.cli.command import votequorum_ipc
from tests.conftest import StartCluster
from votequorum_ipc import InfoFlags

from .qnetd_cluster import QNETD, QnetdCluster, with_qnetd

pytestmark = [pytest.mark.extended, pytest.mark.slow, pytest.mark.timeout(180)]

LONG_TIMEOUT = 100_000
"""With this device timeout, corosync-qnetd doesn't notice a silent node before a test has ended."""


def configuration(algorithm: str, nodes: int = 2, wait_for_all: int = 0, **timeouts: int) -> Config:
    options = {"host": QNETD, "tls": "off", "algorithm": algorithm}
    return Config(
        nodes=tuple(Node(nodeid) for nodeid in range(1, nodes + 1)),
        quorum={"wait_for_all": wait_for_all},
        device=Device(votes=1, options=options, **timeouts),
    )


def health(node: Daemon, *options: str) -> str:
    return votequorum_ipc(node, "health", "--timeout", str(DEADLINE), *options).stdout


def single_points(node: Daemon) -> list[int]:
    """Return the nodes whose crash would be fatal. `status` and `check` must name the same ones."""
    [report] = json.loads(votequorum_ipc(node, "check", "--running", "--json", "--no-remedies").stdout)
    alone = report["running"]["margin"]["alone"]
    fatal = [each for each in report["fatal_sets"] if len(each["nodes"]) == 1 and not each["device"]]
    assert [each["nodes"][0] for each in fatal] == alone
    assert report["exit_code"] == (2 if alone else 0)
    return alone


def crash_silently(cluster: QnetdCluster, nodeid: int) -> None:
    cluster.devices[nodeid].signal(signal.SIGSTOP)
    cluster.real[nodeid].discard()


@pytest.mark.parametrize(("victim", "survivor", "quorate"), [(1, 2, set()), (2, 1, {1})])
def test_2nodelms_needs_the_tie_breaker(victim, survivor, quorate, start_cluster: StartCluster) -> None:
    real = start_cluster(configuration("2nodelms", timeout=LONG_TIMEOUT))
    with with_qnetd(real, total_votes=3) as cluster:
        assert "WARNING" in health(real[survivor])
        assert single_points(real[survivor]) == [1]
        crash_silently(cluster, victim)
        cluster.wait_for([(survivor,)], quorate)


@pytest.mark.parametrize("algorithm", ["ffsplit", pytest.param("lms", marks=pytest.mark.thorough)])
@pytest.mark.parametrize(("wait_for_all", "quorate"), [(0, {2}), (1, set())])
def test_late_vote(algorithm, wait_for_all, quorate, start_cluster: StartCluster) -> None:
    real = start_cluster(configuration(algorithm, 2, wait_for_all, timeout=LONG_TIMEOUT, sync_timeout=1000))
    with with_qnetd(real, total_votes=3) as cluster:
        assert ("QUORUM OK" in health(real[2])) is bool(quorate)
        assert single_points(real[2]) == ([] if quorate else [1, 2])
        crash_silently(cluster, 1)
        cluster.wait_for([(2,)], quorate=set())
        cluster.kill_device(1)
        eventually(lambda: (real[2].info() or {}).get("flags", 0) & InfoFlags.QDEVICE_CAST_VOTE)
        cluster.wait_for([(2,)], quorate)


def test_ffsplit_needs_half_after_reload(start_cluster: StartCluster) -> None:
    real = start_cluster(configuration("ffsplit", nodes=3))
    with with_qnetd(real, total_votes=4) as cluster:
        cluster.kill_device(3)
        real[3].stop()
        cluster.wait_for([(1, 2)], quorate={1, 2})
        real[1].run(["corosync-cfgtool", "-R"], check=True)
        eventually(lambda: (real[1].info() or {}).get("quorum") == 2)
        assert "WARNING" in (line := health(real[1], "--off", "3"))
        assert "does not survive the loss of node1 or node2" in line
        cluster.kill_device(2)
        real[2].stop()
        cluster.wait_for([(1,)], quorate=set())


@pytest.mark.parametrize("wait_for_all", [0, 1])
@pytest.mark.parametrize("algorithm", ["ffsplit", "lms"])
def test_default_timeouts_are_ok(algorithm: str, wait_for_all: int, start_cluster: StartCluster) -> None:
    real = start_cluster(configuration(algorithm, 2, wait_for_all))
    with with_qnetd(real, total_votes=3):
        assert "QUORUM OK" in health(real[1])
        assert single_points(real[1]) == []
