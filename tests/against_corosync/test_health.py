"""Checks the predictions of `health` and the alert rules on real clusters, by stopping nodes."""

from __future__ import annotations

import itertools
import re
import signal
import sys
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from harness.cluster import Cluster
from harness.config import SLOW_TOTEM, Config, Device, Node
from harness.daemon import Daemon
from harness.host import Process
from harness.switch import address
from harness.waiting import DEADLINE, eventually
from tests.cli.command import votequorum_ipc
from tests.cli.exporter.prometheus import alerts_for_scrapes, needs_prometheus
from tests.conftest import StartCluster
from tests.qdevice.support import CONFIRMED, require_program

pytestmark = [needs_prometheus, pytest.mark.extended]

QNETD = address(100)

TOTEM = {**SLOW_TOTEM, "hold": 100}
"""By default, an idle ring would hold this token for two seconds, which delays every step."""

OWN_DEVICE = """
import sys, trio
from votequorum_ipc.qdevice import Lease, run_qdevice

def lowest_member(view):
    return view.node_id == min(view.members)

# The lease never expires, so that a slow machine cannot hide the interruption.
vote = lowest_member if sys.argv[1] == "standby" else Lease(sys.argv[2], silence=3600)
trio.run(run_qdevice, "witness", vote, 0.5)
"""


def configuration(kind: str, size: int) -> Config:
    nodes = tuple(Node(nodeid) for nodeid in range(1, size + 1))
    options = {"host": QNETD, "tls": "off", "algorithm": kind}
    quorum = {}
    if kind == "ffsplit":
        device = Device(votes=1, options=options)
        quorum["expected_votes"] = size + 1
    elif kind == "lms":
        device = Device(votes=None, options=options)
    else:
        device = Device(votes=None, model="votequorum-ipc")
    return Config(nodes, quorum=quorum, device=device, totem=TOTEM)


class Devices:
    """A device on each node. Only those on the `voting` nodes can reach qnetd or the lease's directory."""

    def __init__(self, cluster: Cluster, kind: str, voting: Collection[int], directory: Path) -> None:
        self._cluster = cluster
        self._kind = kind
        self._voting = voting
        self._directory = directory
        self._processes: dict[int, Process] = {}
        if kind in ("ffsplit", "lms"):
            self._start_qnetd()
        # Node 1 has the lease, in a store that two nodes have used.
        (directory / "lease.2").write_bytes(CONFIRMED)
        self.start(1)
        self.start(*list(cluster.nodes)[1:])

    def _start_qnetd(self) -> None:
        require_program("corosync-qdevice", "corosync-qdevice")
        require_program("corosync-qnetd", "corosync-qnetd")
        host = self._cluster.switch.host
        host.run(["ip", "address", "add", f"{QNETD}/24", "dev", "bridge0"], check=True)
        host.run(["mkdir", "/run/corosync-qnetd"], check=True)
        host.start(["corosync-qnetd", "-f", "-s", "off"], self._directory / "qnetd.log")
        eventually(lambda: host.run(["corosync-qnetd-tool", "-s"]).returncode == 0)
        for node in self._cluster:
            node.run(["mkdir", "/run/corosync-qdevice"], check=True)
            if node.nodeid not in self._voting:
                node.run(["ip", "route", "add", "unreachable", QNETD], check=True)

    def start(self, *nodeids: int) -> None:
        """Start devices, and wait until every node sees the votes of all running devices."""
        for nodeid in nodeids:
            node = self._cluster[nodeid]
            self._processes[nodeid] = node.host.start(self._command(nodeid), node.directory / "device.log")
        expected = {nodeid: nodeid in self._voting for nodeid in self._processes}
        eventually(
            lambda: all(device_votes(node) == expected for node in self._cluster),
            otherwise=self._cluster.describe,
        )

    def _command(self, nodeid: int) -> list[str]:
        if self._kind in ("ffsplit", "lms"):
            return ["corosync-qdevice", "-f"]
        store = self._directory if nodeid in self._voting else self._directory / "missing"
        return ["env", "--default-signal=INT", sys.executable, "-c", OWN_DEVICE, self._kind, str(store)]

    def stop(self, nodeid: int) -> None:
        process = self._processes.pop(nodeid)
        process.signal(signal.SIGINT)
        process.wait()


def device_votes(node: Daemon) -> dict[int, bool]:
    """Return the vote of each live device, according to corosync-quorumtool."""
    output = node.run(["corosync-quorumtool", "-s"]).stdout
    return {int(nodeid): vote == "V" for vote, nodeid in re.findall(r" A,(N?V),NMW node(\d)", output)}


def alerts(cluster: Cluster, directory: Path) -> set[str]:
    scrapes = {}
    for node in cluster:
        text = votequorum_ipc(node, "exporter", "--once", "--timeout", str(DEADLINE)).stdout
        scrapes[node.nodeid] = text_string_to_metric_families(text)
    return alerts_for_scrapes(scrapes, directory)


def health(node: Daemon) -> str:
    return votequorum_ipc(node, "health", "--timeout", str(DEADLINE)).stdout.partition(" |")[0]


def quorum_without(cluster: Cluster, devices: Devices, stopped: int) -> list[bool]:
    """Shut down a node, and return the quorum decision of each remaining node."""
    devices.stop(stopped)
    cluster[stopped].stop()
    rest = [node for node in cluster if node.alive]

    def has_decided(node: Daemon) -> bool:
        ring = node.logged_ring()
        return ring is not None and ring[1] == len(rest)

    eventually(lambda: all(map(has_decided, rest)), otherwise=cluster.describe)
    return [eventually(node.status).quorate for node in rest]


def situations() -> list[object]:
    """Each kind of device and cluster size, with the device voting on the first 0, 1, ... nodes."""
    found = []
    for kind, size in itertools.product(("ffsplit", "lms", "lease", "standby"), (2, 3, 4)):
        for voters in [1] if kind == "standby" else range(size + 1):
            is_sample = (kind, size, voters) in (("ffsplit", 2, 1), ("lease", 2, 2))
            mark = pytest.mark.slow if is_sample else pytest.mark.thorough
            found.append(pytest.param(kind, size, voters, marks=mark, id=f"{kind}-on-{voters}-of-{size}"))
    return found


@pytest.mark.parametrize(("kind", "size", "voters"), situations())
def test_prediction_holds(
    kind: str, size: int, voters: int, start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(configuration(kind, size))
    devices = Devices(cluster, kind, range(1, voters + 1), tmp_path)
    lines = [health(node) for node in cluster]
    firing = alerts(cluster, tmp_path)
    outcomes = {}
    for node in cluster:
        outcomes[node.nodeid] = quorum_without(cluster, devices, node.nodeid)
        if node.nodeid < size:
            node.start()
            node.wait_ready()
            devices.start(node.nodeid)

    # To the nodes on which it works, a lease that fails on other nodes looks like a device on standby.
    is_ok = voters == size or (voters > 0 and kind in ("lease", "standby"))
    lacks_store = [kind == "lease" and node.nodeid > voters for node in cluster]
    assert ["cannot vote on this node" in line for line in lines] == lacks_store, lines
    states = ["OK" if is_ok and not lacks else "WARNING" for lacks in lacks_store]
    assert [line.split()[1] for line in lines] == states, lines
    assert bool(firing) == ("WARNING" in states), firing
    reports_device = any("not casting a vote" in line for line in lines) or any(lacks_store)
    assert ("QuorumDeviceNotVoting" in firing) == reports_device

    always_survives = all(all(quorate) for quorate in outcomes.values())
    for line in lines:
        has_reservation = re.search("(if|unless) the quorum device", line)
        if not has_reservation and (is_ok or "survives the loss of any" in line):
            assert always_survives, (line, outcomes)
        if is_ok and kind in ("ffsplit", "lms"):
            assert not has_reservation, line
        fatal = re.search(r"does not survive the loss of (node[^;]*)", line)
        assert ("QuorumMarginZero" in firing) == bool(fatal and not is_ok), (line, firing)
        if fatal and not has_reservation:
            named = {int(nodeid) for nodeid in re.findall(r"\d", fatal[1])}
            assert named == {nodeid for nodeid, quorate in outcomes.items() if not any(quorate)}
    if kind == "lease" and voters == size:
        assert [nodeid for nodeid, quorate in outcomes.items() if not all(quorate)] == [1]
        assert all("losing its holder interrupts quorum" in line for line in lines)


@pytest.mark.thorough
def test_lms_keeps_vote_with_wait_for_all(start_cluster: StartCluster, tmp_path: Path) -> None:
    """The votes don't show that node 2 has lost qnetd, so `health` must not promise anything."""
    cluster = start_cluster(replace(configuration("lms", 2), quorum={"wait_for_all": 1}))
    devices = Devices(cluster, "lms", [1, 2], tmp_path)
    cluster[2].run(["ip", "route", "add", "unreachable", QNETD], check=True)
    eventually(lambda: "Connect failed" in cluster[2].run(["corosync-qdevice-tool", "-s"]).stdout)
    assert device_votes(cluster[2]) == {1: True, 2: True}
    assert "if the quorum device" in health(cluster[2])
    assert quorum_without(cluster, devices, 1) == [False]


@pytest.mark.slow
@pytest.mark.parametrize(
    "version", [7, *[pytest.param(version, marks=pytest.mark.thorough) for version in (0, 8)]]
)
def test_outdated_config_version(version: int, start_cluster: StartCluster, tmp_path: Path) -> None:
    """Node 1 loads version 8, and node 2 stays at `version`."""
    totem = {**TOTEM, "config_version": version}
    cluster = start_cluster(Config((Node(1), Node(2)), quorum={"two_node": 1}, totem=totem))
    first, second = cluster
    newer = replace(first.config, totem={**totem, "config_version": 8})
    (first.directory / "corosync.conf").write_text(newer.render(first.directory / "state"))
    first.run(["corosync-cfgtool", "-R"], check=True)
    query = ["corosync-cmapctl", "-g", "runtime.members.1.config_version"]
    eventually(lambda: all("= 8" in node.run(query).stdout for node in cluster))

    lines = [health(node) for node in cluster]
    differs = version != 8
    assert alerts(cluster, tmp_path) == ({"CorosyncConfigurationWarning"} if differs else set())
    second.stop()
    eventually(lambda: "missing: node2" in health(first))
    assert "config_version" not in health(first)
    # corosync only compares the versions if it has first formed a ring of its own, as it normally does.
    cluster.partition([1], [2])
    cluster.start()
    cluster.heal()

    def was_refused() -> bool:
        return "different than my config version" in second.log_text()

    eventually(lambda: was_refused() or cluster.agreed(), otherwise=cluster.describe)
    for line in lines:
        assert line.startswith("QUORUM WARNING" if differs else "QUORUM OK")
        assert (f"config_version is {version} on node2, but 8 elsewhere" in line) == differs
        assert ("may exit at its next start on node2" in line) == was_refused()
