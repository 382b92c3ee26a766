"""Tests of the helpers that start real daemons."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Literal

import pytest

from harness import leftovers, namespace
from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.cref import CS_OK, CMap, CQuorum, CVotequorum, in_thread
from harness.daemon import Daemon
from harness.host import ROOT
from harness.skipping import NOBODY
from harness.waiting import DeadlineError, eventually, eventually_async
from tests.conftest import StartCluster, StartDaemon, pytest_pyfunc_call


async def test_c_libraries_can_query_daemon(daemon: Daemon) -> None:
    with CVotequorum() as votequorum, CQuorum() as quorum, CMap() as cmap:
        error, info = await in_thread(votequorum.getinfo, 0)
        assert error == CS_OK
        assert (info["node_id"], info["total_votes"], info["quorum"]) == (1, 1, 1)
        assert await in_thread(quorum.getquorate) == (CS_OK, 1)
        assert cmap.get("system.qb_ipc_type") == (CS_OK, daemon.config.transport)
        assert daemon.connections()
    await eventually_async(lambda: not daemon.connections(), otherwise="connections are gone")


def test_daemon_has_normal_priority(knet_daemon: Daemon) -> None:
    """A daemon that spins at a raised priority stalls the machine. knet's threads count too."""
    for task in Path(f"/proc/{knet_daemon.pid}/task").iterdir():
        thread = int(task.name)
        assert os.sched_getscheduler(thread) == os.sched_getscheduler(0)
        assert os.getpriority(os.PRIO_PROCESS, thread) >= os.getpriority(os.PRIO_PROCESS, 0)


def test_quorumtool_can_query_daemon(daemon: Daemon) -> None:
    shown = daemon.run(["corosync-quorumtool", "-s"], check=True)
    assert "Quorate:          Yes" in shown.stdout


def test_libquorum_wrapper_receives_notifications(shm_daemon: Daemon) -> None:
    """The wrapper supports both of libquorum's models, v0 and v1."""
    ring = (1, ring_seq(shm_daemon))
    with CQuorum(model=0) as model0, CQuorum(model=1) as model1:
        assert (model0.trackstart(), model1.trackstart()) == (CS_OK, CS_OK)
        assert model0.take() == [("quorum", 1, ring[1], (1,))]
        assert model1.take() == [("nodelist", ring, (1,), (), ()), ("quorum", ring, 1, (1,))]


def test_libvotequorum_wrapper_collects_notifications(shm_daemon: Daemon) -> None:
    ring = (1, ring_seq(shm_daemon))
    with CVotequorum() as votequorum:
        assert votequorum.trackstart(context=7) == CS_OK
        assert votequorum.take() == [("nodelist", 7, ring, (1,)), ("quorum", 7, 1, ((1, 1),))]


def test_libcmap_lists_and_reads_keys(shm_daemon: Daemon) -> None:
    with CMap() as cmap:
        error, found = cmap.items("nodelist.node.0.")
        assert error == CS_OK
        assert set(found) >= {"nodelist.node.0.nodeid", "nodelist.node.0.name"}
        assert cmap.get("nodelist.node.0.nodeid") == (CS_OK, 1)
        assert cmap.get("nodelist.node.0.name") == (CS_OK, "node1")
        assert cmap.get("nodelist.node.9.name")[0] == 12


def test_libcmap_set_and_get(start_daemon: StartDaemon) -> None:
    # We need a separate daemon, because the pool doesn't detect changes to a shared daemon's cmap.
    with start_daemon(Config()).namespace(), CMap() as cmap:
        assert cmap.set("test.word", "set") == CS_OK
        assert cmap.get("test.word") == (CS_OK, "set")


def ring_seq(daemon: Daemon) -> int:
    """The sequence number of the daemon's current ring."""
    status = daemon.status()
    assert status
    return status.ring_id[1]


@pytest.mark.extended
@pytest.mark.parametrize("change", ["votes", "death", "client"])
def test_shared_daemon_is_reset_between_tests(change: str, request: pytest.FixtureRequest) -> None:
    pool = request.getfixturevalue("daemon_pool")
    daemon: Daemon = pool.one_node("shm")
    with daemon.namespace():
        client = CVotequorum()
    if change == "votes":
        assert client.setvotes(1, 5) == CS_OK
        eventually(lambda: client.getinfo(1)[1]["node_votes"] == 5, otherwise="the node has 5 votes")
    if change == "death":
        daemon.kill()
    if change != "client":
        client.finalize()
    again = pool.one_node("shm").status()
    assert again
    assert again.quorate
    assert again.info["node_votes"] == 1
    eventually(lambda: not daemon.connections(), otherwise="the previous test's client is gone")
    if change == "client":
        client.finalize()


@pytest.mark.extended
def test_moved_cable_partitions_cluster(cluster3: Cluster) -> None:
    for bridge, members in [(1, (3,)), (0, (1, 2, 3))]:
        cluster3.switch.move(3, bridge)
        eventually(lambda members=members: (status := cluster3[3].status()) and status.members == members)


@pytest.mark.extended
async def test_cluster_partition_and_heal(cluster3: Cluster) -> None:
    cluster3.isolate(3)
    await cluster3.until_agreed()
    statuses = cluster3.statuses()
    assert {nodeid: status and status.quorate for nodeid, status in statuses.items()} == {
        1: True,
        2: True,
        3: False,
    }
    cluster3.partition([1], [2], [3])
    await cluster3.until_agreed()
    assert not any(status and status.quorate for status in cluster3.statuses().values())
    cluster3.heal()
    await cluster3.until_agreed()
    assert all(status and status.quorate for status in cluster3.statuses().values())


def test_shared_cluster_is_reset_between_tests(cluster3: Cluster, request: pytest.FixtureRequest) -> None:
    cluster3[2].kill()
    cluster3.isolate(1)
    restored: Cluster = request.getfixturevalue("daemon_pool").cluster3()
    statuses = restored.statuses()
    assert [status and (status.members, status.quorate) for status in statuses.values()] == [
        ((1, 2, 3), True)
    ] * 3


@pytest.mark.extended
def test_two_node_option_keeps_both_halves_quorate(start_cluster: StartCluster) -> None:
    pair = start_cluster(Config(nodes=(Node(1), Node(2)), quorum={"two_node": 1, "wait_for_all": 0}))
    pair.isolate(2)
    pair.wait_agreed()
    assert [status and status.quorate for status in pair.statuses().values()] == [True, True]


def test_harness_can_configure_a_quorum_device(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(device=Device(votes=1)))
    ring_id = (1, ring_seq(daemon))
    with daemon.namespace(), CVotequorum() as device:
        assert device.getinfo()[1]["quorum"] == 2
        assert device.qdevice_register(b"test") == CS_OK
        assert device.qdevice_poll(b"test", 1, ring_id) == CS_OK
        eventually(lambda: device.getinfo()[1]["total_votes"] == 2, otherwise="the device's vote counts")
        assert device.qdevice_master_wins(b"test", 1) == CS_OK
        assert device.qdevice_update(b"test", b"other") == CS_OK
        # corosync responds before its multicast about the new name has been delivered.
        eventually(lambda: device.getinfo()[1]["qdevice_name"] == b"other", otherwise="the device is renamed")
        assert device.qdevice_unregister(b"other") == CS_OK


@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_unprivileged_user_needs_uidgid(
    start_daemon: StartDaemon, transport: Literal["shm", "socket"]
) -> None:
    show = ["corosync-quorumtool", "-s"]
    closed = start_daemon(Config(transport=transport))
    listed = start_daemon(Config(transport=transport, uids=(NOBODY,)))
    assert closed.run(show, uid=NOBODY, gid=NOBODY).returncode != 0
    assert "Quorate" in listed.run(show, uid=NOBODY, gid=NOBODY, check=True).stdout


def test_daemon_can_use_filesystem_unix_sockets(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(filesystem_sockets=True))
    assert daemon.socket_path("votequorum").is_socket()
    assert daemon.handshake("votequorum") == 0
    daemon.run(["corosync-quorumtool", "-s"], check=True)


def test_stopping_daemon_removes_its_shm_files(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    pid = daemon.pid
    daemon.stop()
    assert not daemon.alive
    assert left_by([pid]) == []


def test_frozen_daemon_resumes(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    with daemon.frozen():
        assert not daemon.answers()
    eventually(daemon.answers, otherwise=lambda: f"the daemon answers{daemon.log_tail()}")


def test_startup_failure_shows_log(start_daemon: StartDaemon) -> None:
    with pytest.raises(AssertionError, match=r"(?s)exited with status 8.*may not be less than"):
        start_daemon(Config(totem={"join": 1}))


def test_fatal_signal_is_reported(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    daemon.kill()
    assert "was killed by signal 9" in daemon.log_tail()


@pytest.mark.real_root
def test_shm_files_of_another_user_are_ignored() -> None:
    """A new daemon can get the pid of another user's dead daemon, whose files it cannot remove."""
    script = f"""
import os, sys
from harness import leftovers
pid = os.getpid()
(leftovers.SHARED_MEMORY / f"qb-corosync-{{pid}}-blackbox-data").touch(mode=0o600)
(leftovers.SHARED_MEMORY / f"qb-{{pid}}-1-1-test").mkdir(mode=0o770)
print(pid, flush=True)
os.setgroups([])
os.setresgid({NOBODY}, {NOBODY}, {NOBODY})
os.setresuid({NOBODY}, {NOBODY}, {NOBODY})
leftovers.record()
assert leftovers.connections(pid) == []
"""
    done = subprocess.run([sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True)
    leftovers.remove(int(done.stdout))
    leftovers.remove_files(int(done.stdout))
    assert (done.returncode, done.stderr) == (0, "")


def test_namespace_restored_on_exception(real_corosync: None, start_daemon: StartDaemon) -> None:
    home = namespace.current()
    daemon = start_daemon(Config())
    with contextlib.suppress(ZeroDivisionError), daemon.namespace():
        assert namespace.current() == daemon.host.network.identity != home
        _ = 1 / 0
    assert namespace.current() == home


def test_exiting_namespaces_out_of_order_raises(start_daemon: StartDaemon) -> None:
    home = namespace.current()
    one, two = (start_daemon(Config()).host.network.visit() for _ in range(2))
    one.__enter__()
    two.__enter__()
    for visit in (one, two):
        with pytest.raises(RuntimeError, match="overlap"):
            visit.__exit__(None, None, None)
        assert namespace.current() == home


RUN = """
import pathlib, sys, time
from harness.cluster import cluster, three_nodes
from harness.config import Config
from harness.cref import CVotequorum

with cluster(Config(nodes=three_nodes()), pathlib.Path(sys.argv[1])) as whole:
    with whole[1].namespace():
        client = CVotequorum()
    hosts = [whole.switch.host, *(node.host for node in whole)]
    print(*(host.pid for host in hosts), *(node.pid for node in whole), flush=True)
    time.sleep(600)
"""


@pytest.mark.extended
@pytest.mark.parametrize("victim", ["run", "keepers"])
def test_nothing_leaks_if_test_process_is_killed(
    real_corosync: None, tmp_path: Path, victim: str, request: pytest.FixtureRequest
) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", RUN, str(tmp_path)], cwd=ROOT, stdout=subprocess.PIPE, text=True
    ) as run:
        assert run.stdout
        pids = [int(word) for word in run.stdout.readline().split()]
        keepers, daemons = pids[:4], pids[4:]
        networks = {network_of(pid) for pid in keepers}
        assert len(networks) == 4
        # Keep the namespaces open. Otherwise the kernel could give their numbers to other tests' namespaces.
        for keeper in keepers:
            network = namespace.NetworkNamespace(Path(f"/proc/{keeper}/ns/net"))
            request.addfinalizer(network.close)
        assert left_by(daemons)
        if victim == "keepers":
            for keeper in keepers:
                os.kill(keeper, signal.SIGKILL)
        run.kill()
    eventually(lambda: not any(map(network_of, pids)), otherwise=f"processes {pids} are gone")
    assert not networks & {network_of(int(path.name)) for path in Path("/proc").glob("[0-9]*")}

    def clean() -> bool:
        if victim == "keepers":
            leftovers.reap()
        return not left_by(daemons)

    # A process leaves its namespaces a moment before it is dead.
    eventually(clean, otherwise=lambda: f"{left_by(daemons)} are gone")


def network_of(pid: int) -> str | None:
    """Return a process's network namespace, or None if we can't read it. We can always read our own."""
    try:
        return str(Path(f"/proc/{pid}/ns/net").readlink())
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None


def left_by(daemons: list[int]) -> list[Path]:
    """The files of these daemons in /dev/shm."""
    return [path for pid in daemons for path in leftovers.SHARED_MEMORY.glob(f"*[-.]{pid}[-.]*")]


def test_shm_cleanup_spares_process_that_reused_a_pid() -> None:
    record = leftovers.SHARED_MEMORY / f"{leftovers.MARKER}.{os.getpid()}.1.{os.getpid()}.1"
    file = leftovers.SHARED_MEMORY / f"qb-{os.getpid()}-0-0-test"
    record.touch()
    file.touch()
    try:
        leftovers.reap()
        assert not record.exists()
        assert file.exists()
    finally:
        file.unlink(missing_ok=True)
        record.unlink(missing_ok=True)


async def test_polling_helper_returns_or_times_out() -> None:
    values = iter([0, 0, 3])
    assert await eventually_async(lambda: next(values)) == 3
    with pytest.raises(DeadlineError, match="never: it stays 0"):
        eventually(lambda: 0, within=0, otherwise=lambda: "never: it stays 0")


def test_ctrl_c_in_trio_test_stops_pytest() -> None:
    call = pytest_pyfunc_call()
    next(call)
    with pytest.raises(KeyboardInterrupt):
        call.throw(BaseExceptionGroup("exceptions from a nursery", [KeyboardInterrupt()]))
