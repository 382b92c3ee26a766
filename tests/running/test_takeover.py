"""`run --lock` and `holder` on three real nodes."""

from __future__ import annotations

import itertools
import json
import re
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.daemon import Daemon
from harness.waiting import eventually
from tests.cli.command import votequorum_ipc
from tests.conftest import StartCluster, StartDaemon
from tests.qdevice.support import require_program
from tests.running.takeover import EVENTS, NAME, LockCluster, lock_cluster
from votequorum_ipc import InfoFlags
from votequorum_ipc.blocking import Votequorum

STOP_WITHIN = 1.0


def test_holder_subcommand_reports_lock_owner(cluster3: Cluster, tmp_path: Path) -> None:
    """Also checks that another node takes over after SIGTERM, and after the holder is isolated."""
    with lock_cluster(cluster3, tmp_path, STOP_WITHIN) as contenders:
        first = contenders.holder()
        answers = {node.nodeid: votequorum_ipc(node, "holder", NAME) for node in cluster3}
        assert {answer.stdout for answer in answers.values()} == {f"node{first}\n"}
        assert {node for node, answer in answers.items() if answer.returncode == 0} == {first}
        assert {answer.returncode for answer in answers.values()} == {0, 2}
        told = json.loads(votequorum_ipc(cluster3[first], "holder", "--json", NAME).stdout)
        assert {**told, "time": ""} == {
            "time": "",
            "lock": NAME,
            "node_id": first,
            "name": f"node{first}",
            "local": True,
        }
        other = votequorum_ipc(cluster3[1], "run", "--lock", NAME, "--stop-within", "2", "--", "true")
        assert other.returncode == 125
        assert f"node{first} uses 1 s, but this node uses 2 s" in other.stderr
        contenders.measure(EVENTS["`run` gets SIGTERM"])
        second = contenders.holder()
        contenders.measure(EVENTS["the node is isolated"])
        assert votequorum_ipc(cluster3[second], "holder", NAME).returncode == 1
        assert not contenders.overlaps()


@pytest.mark.thorough
@pytest.mark.parametrize("event", EVENTS.values(), ids=lambda event: event.__name__.strip("_"))
def test_lock_fails_over_safely_after_a_fault(
    event: Callable[[LockCluster, int], None], cluster3: Cluster, tmp_path: Path
) -> None:
    with lock_cluster(cluster3, tmp_path, STOP_WITHIN) as contenders:
        contenders.measure(event)
        contenders.heal()
        contenders.holder()
        assert not contenders.overlaps()


@pytest.mark.thorough
def test_lock_survives_corosync_restart(cluster3: Cluster, tmp_path: Path) -> None:
    with lock_cluster(cluster3, tmp_path, STOP_WITHIN) as contenders:
        holder = contenders.holder()
        cluster3[holder].kill()
        cluster3.start()
        answer = eventually(lambda: votequorum_ipc(cluster3[holder], "holder", NAME).stdout)
        assert answer == f"node{holder}\n"
        assert {node for _, node in contenders.lines()} == {holder}
        log = (tmp_path / f"run{holder}.log").read_text()
        assert log.count(" starts: ") == 1


@pytest.fixture
def pair_with_qnetd(start_cluster: StartCluster, tmp_path: Path) -> Cluster:
    """Two nodes that run corosync-qdevice, with corosync-qnetd on the switch."""
    require_program("corosync-qdevice", "corosync-qdevice")
    require_program("corosync-qnetd", "corosync-qnetd")
    arbitrator = "192.0.2.100"
    options = {"host": arbitrator, "tls": "off", "algorithm": "ffsplit"}
    device = Device(votes=1, timeout=2000, options=options)
    nodes = start_cluster(Config(nodes=(Node(1), Node(2)), device=device))
    switch = nodes.switch.host
    switch.run(["ip", "address", "add", f"{arbitrator}/24", "dev", "bridge0"], check=True)
    switch.run(["mkdir", "/run/corosync-qnetd"], check=True)
    switch.start(["corosync-qnetd", "-f", "-s", "off"], tmp_path / "qnetd.log")
    for node in nodes:
        node.run(["mkdir", "/run/corosync-qdevice"], check=True)
        node.host.start(["corosync-qdevice", "-f"], tmp_path / "qdevice.log")
    return nodes


@pytest.mark.extended
def test_takeover_with_quorum_device(pair_with_qnetd: Cluster, tmp_path: Path) -> None:
    """The surviving node has quorum only through the device's vote."""
    with lock_cluster(pair_with_qnetd, tmp_path, STOP_WITHIN) as contenders:
        downtime = contenders.measure(EVENTS["the node is isolated"])
        assert downtime > 0, "the command ran on both nodes"
        assert not contenders.overlaps()


@pytest.mark.thorough
def test_takeover_with_two_nodes_and_qnetd(pair_with_qnetd: Cluster, tmp_path: Path) -> None:
    """If the other node fails, the holder keeps the lock. If the holder fails, the other node takes over."""
    nodes = pair_with_qnetd
    with lock_cluster(nodes, tmp_path, STOP_WITHIN) as contenders:
        first = contenders.holder()
        other = 3 - first
        nodes.isolate(other)
        eventually(lambda: not quorate(nodes[other]))
        before = len(contenders.lines())
        eventually(lambda: len(contenders.lines()) > before + 1000)
        assert {node for _, node in contenders.lines()} == {first}
        nodes.heal()
        contenders.measure(EVENTS["the node is isolated"])
        assert not contenders.overlaps()


LEASE_DEVICE = """
import sys, trio
from votequorum_ipc.qdevice import Lease, run_qdevice
trio.run(run_qdevice, "lease", Lease(sys.argv[1], silence=3))
"""


@pytest.mark.thorough
def test_lock_stays_exclusive_with_flapping_link(start_cluster: StartCluster, tmp_path: Path) -> None:
    """The flapping link keeps the vote of a dead device alive.

    Each membership change restarts sync_timeout, so `getinfo` reports quorum in both partitions.
    """
    device = Device(model="lease", votes=1, timeout=3000, sync_timeout=8000)
    totem = {"token": 800, "token_coefficient": 0}
    nodes = start_cluster(Config(nodes=tuple(map(Node, (1, 2, 3, 4))), device=device, totem=totem))
    store = tmp_path / "lease"
    store.mkdir()

    def has_flag(node: int, flag: InfoFlags) -> bool:
        with nodes[node].namespace(), Votequorum.initialize() as votequorum:
            return flag in votequorum.getinfo().flags

    devices = {}
    for node in (1, 2, 3, 4):  # Node 1 gets the lease.
        argv = [sys.executable, "-c", LEASE_DEVICE, str(store)]
        devices[node] = nodes[node].host.start(argv, tmp_path / f"device{node}.log")
        eventually(partial(has_flag, node, InfoFlags.QDEVICE_CAST_VOTE))
    nodes.partition([1, 2], [3, 4])
    nodes.wait_agreed()

    with lock_cluster(nodes, tmp_path, STOP_WITHIN) as contenders:
        first = contenders.holder()
        assert first in (1, 2)
        devices[1].signal(signal.SIGKILL)
        devices[2].signal(signal.SIGKILL)
        flaps = itertools.cycle([([1], [2], [3, 4]), ([1, 2], [3, 4])])
        for groups in itertools.islice(flaps, 20):
            nodes.partition(*groups)
            time.sleep(4)  # The period of the flapping link, which must be shorter than sync_timeout.
            if contenders.lines()[-1][1] != first:
                break

        assert (has_flag(1, InfoFlags.QUORATE), has_flag(3, InfoFlags.QUORATE)) == (True, True)
        holders = [node for node, _ in itertools.groupby(node for _, node in sorted(contenders.lines()))]
        assert holders in ([first, 3], [first, 4]), contenders.describe()


@pytest.mark.thorough
@pytest.mark.timeout(300)
@pytest.mark.parametrize("size", [2, 3])
def test_moving_lease_keeps_command_running(size: int, start_cluster: StartCluster, tmp_path: Path) -> None:
    """Follows "Taking a node down" in docs/operations/lease.md, for a standby that holds the lease."""
    device = Device(model="lease", votes=None, timeout=5000, sync_timeout=8000)
    config = Config(nodes=tuple(map(Node, range(1, size + 1))), device=device, totem={"token": 3000})
    nodes = start_cluster(config)
    store = tmp_path / "lease"
    store.mkdir()

    def lease_holder(node: int) -> int | None:
        status = votequorum_ipc(nodes[node], "qdevice", "status").stdout
        found = re.search(r"Last vote: +yes.*\nReason: +node (\d) holds the lease", status)
        return int(found[1]) if found else None

    with lock_cluster(nodes, tmp_path, STOP_WITHIN) as contenders:
        holder = contenders.holder()
        standby, *others = (node for node in nodes.nodes if node != holder)
        devices = {}
        for node in (standby, holder, *others):
            argv = [sys.executable, "-c", LEASE_DEVICE, str(store)]
            devices[node] = nodes[node].host.start(argv, tmp_path / f"device{node}.log")
            assert eventually(partial(lease_holder, node)) == standby

        contenders.runs[standby].signal(signal.SIGTERM)
        devices[standby].signal(signal.SIGTERM)
        for node in (holder, *others):
            eventually(lambda node=node: lease_holder(node) not in (None, standby), within=120)
        nodes[standby].stop()
        nodes.wait_agreed()

        assert quorate(nodes[holder])
        # This many lines take longer than the lock lasts without a renewal.
        enough = len(contenders.lines()) + 1500
        eventually(lambda: len(contenders.lines()) > enough, within=120, otherwise=contenders.describe)
        assert " stops: " not in contenders.log_of(holder)


def quorate(node: Daemon) -> bool:
    status = node.status()
    return status is not None and status.quorate


def test_lock_is_refused_with_two_node_option(start_daemon: StartDaemon) -> None:
    config = Config(nodes=(Node(1), Node(2, "127.0.0.2")), quorum={"two_node": 1})
    refused = votequorum_ipc(start_daemon(config), "run", "--lock", "web", "--", "true")
    assert refused.returncode == 125
    assert "two_node allows two partitions to be quorate" in refused.stderr
    assert "--fenced" in refused.stderr


def test_fenced_hint_states_deadline(start_daemon: StartDaemon) -> None:
    """The deadline is token + consensus + --stop-within + 3 s, rounded down."""
    nodes = (Node(1), Node(2, "127.0.0.2"))
    daemon = start_daemon(
        Config(nodes=nodes, totem={"token": 3000, "consensus": 3600}, quorum={"two_node": 1})
    )
    refused = votequorum_ipc(daemon, "run", "--lock", "web", "--stop-within", "30", "--", "true")
    assert "within 39 s of the membership change; the lock does not wait for fencing" in refused.stderr


@pytest.mark.thorough
def test_one_lock_holder_remains_after_split_brain(start_cluster: StartCluster, tmp_path: Path) -> None:
    nodes = start_cluster(Config(nodes=(Node(1), Node(2)), quorum={"two_node": 1}))
    with lock_cluster(nodes, tmp_path, STOP_WITHIN, "--fenced") as contenders:
        first = contenders.holder()
        nodes.isolate(1)
        eventually(lambda: {node for _, node in contenders.lines()} == {1, 2}, otherwise=contenders.describe)
        assert " stops: " not in contenders.log_of(first)
        nodes.heal()
        eventually(
            lambda: any(" stops: " in contenders.log_of(node) for node in (1, 2)),
            otherwise=contenders.describe,
        )
        winner = 2 if " stops: " in contenders.log_of(1) else 1
        waits = f"waits: node{winner} holds the lock\n"
        eventually(lambda: contenders.log_of(3 - winner).endswith(waits), otherwise=contenders.describe)
        before = len(contenders.lines())
        eventually(lambda: len(contenders.lines()) > before + 100)
        assert {node for _, node in contenders.lines()[before:]} == {winner}
        assert contenders.log_of(winner).count(" starts: ") == 1
