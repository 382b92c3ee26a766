"""`votequorum-ipc status` shows what `corosync-quorumtool -s` shows, in every state of a cluster."""

from __future__ import annotations

import json
import os
import re
import socket
import threading
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner

from harness.cluster import Cluster
from harness.config import Config, Device, Node
from harness.cref import CS_OK, CQuorum
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually
from tests.conftest import StartCluster, StartDaemon
from votequorum_ipc import (
    ClusterStatus,
    Cpg,
    InfoFlags,
    Member,
    NodelistNotification,
    QuorumType,
    RingId,
    TrackFlags,
    Votequorum,
)
from votequorum_ipc.cli import status as status_command
from votequorum_ipc.cli.app import app
from votequorum_ipc.node.overview import Overview
from votequorum_ipc.testing import simulated_cluster

from . import quorumtool
from .agreement import assert_matches_quorumtool
from .command import run_cli, status, votequorum_ipc
from .quorumtool import words

pytestmark = pytest.mark.sweep

TWO_NODES = (Node(1), Node(2, address="192.0.2.2"))


def test_single_node_status_matches_quorumtool(daemon: Daemon) -> None:
    assert_matches_quorumtool(daemon)
    assert status(daemon)["quorate"] is True


def test_status_matches_quorumtool_on_every_node(cluster3: Cluster) -> None:
    for daemon in cluster3:
        assert_matches_quorumtool(daemon)
        assert status(daemon)["votequorum"]["total_votes"] == 3


def test_failure_tolerance_is_reported(cluster3: Cluster) -> None:
    text = votequorum_ipc(cluster3[1], "status").stdout
    margin = status(cluster3[1])["margin"]
    assert re.search(f"^Margin: +{margin.pop('text')}$", text, re.MULTILINE)
    assert margin == {"nodes": 1, "fatal": [2, 3], "alone": [], "device": None}


def test_status_names_node_whose_failure_loses_quorum(start_cluster: StartCluster) -> None:
    options: dict[str, str | int] = {"auto_tie_breaker": 1, "auto_tie_breaker_node": "2 1"}
    cluster = start_cluster(Config(nodes=(Node(1), Node(2)), quorum=options))
    assert status(cluster[1])["margin"]["alone"] == [2]
    cluster.isolate(2)
    cluster.wait_agreed()
    assert [status(node)["quorate"] for node in cluster] == [False, True]


def test_status_matches_quorumtool_when_partitioned(cluster3: Cluster) -> None:
    cluster3.isolate(3)
    cluster3.wait_agreed()
    for daemon in cluster3:
        assert_matches_quorumtool(daemon)
    assert votequorum_ipc(cluster3[1], "status", "--json").returncode == 0
    assert votequorum_ipc(cluster3[3], "status", "--json").returncode == 2


@pytest.mark.parametrize(
    ("nodes", "options", "flags"),
    [
        (TWO_NODES, {"two_node": 1}, {"TWONODE", "WAIT_FOR_ALL"}),
        (TWO_NODES, {"two_node": 1, "wait_for_all": 0}, {"TWONODE", "QUORATE"}),
        (TWO_NODES, {"auto_tie_breaker": 1, "wait_for_all": 1}, {"AUTO_TIE_BREAKER", "WAIT_FOR_ALL"}),
        ((Node(1),), {"last_man_standing": 1}, {"LAST_MAN_STANDING", "QUORATE"}),
        ((Node(1),), {"allow_downscale": 1}, {"ALLOW_DOWNSCALE", "QUORATE"}),
        ((Node(1, votes=5),), {}, {"QUORATE"}),
    ],
)
def test_quorum_flags_match_quorumtool(
    start_daemon: StartDaemon, nodes: tuple[Node, ...], options: dict[str, int], flags: set[str]
) -> None:
    daemon = start_daemon(Config(nodes=nodes, quorum=options))
    assert_matches_quorumtool(daemon)
    assert set(status(daemon)["votequorum"]["flags"]) == flags


def test_status_explains_how_to_override_wait_for_all(start_daemon: StartDaemon) -> None:
    nodes = (Node(1, votes=3), Node(2, address="192.0.2.2"))
    daemon = start_daemon(Config(nodes=nodes, quorum={"wait_for_all": 1}))
    remedy = re.search(r"votequorum-ipc (cmap set .*)", status(daemon)["reason"])
    assert remedy
    assert votequorum_ipc(daemon, *remedy[1].split(), "--yes").returncode == 0
    eventually(lambda: status(daemon)["quorate"])


async def test_device_states_match_quorumtool(
    start_daemon: StartDaemon,
) -> None:
    daemon = start_daemon(Config(device=Device(votes=2, timeout=100_000)))
    with daemon.namespace():
        votequorum = await Votequorum.initialize()
    async with votequorum:
        assert_matches_quorumtool(daemon)
        await votequorum.qdevice_register("a-device")
        await until(votequorum, lambda flags: InfoFlags.QDEVICE_REGISTERED in flags)
        assert_matches_quorumtool(daemon)
        assert status(daemon)["qdevice"] == {"name": "a-device", "votes": 2, "casts_vote": False}

        ring_id = await current_ring_id(votequorum)
        await votequorum.qdevice_poll("a-device", True, ring_id)
        await until(votequorum, lambda flags: InfoFlags.QDEVICE_CAST_VOTE in flags)
        assert_matches_quorumtool(daemon)
        assert status(daemon)["qdevice"] == {"name": "a-device", "votes": 2, "casts_vote": True}

        await votequorum.qdevice_master_wins("a-device", True)
        await until(votequorum, lambda flags: InfoFlags.QDEVICE_MASTER_WINS in flags)
        assert_matches_quorumtool(daemon)

        await votequorum.qdevice_poll("a-device", False, ring_id)
        await until(votequorum, lambda flags: InfoFlags.QDEVICE_CAST_VOTE not in flags)
        assert_matches_quorumtool(daemon)

        await votequorum.qdevice_unregister("a-device")
        await until(votequorum, lambda flags: InfoFlags.QDEVICE_REGISTERED not in flags)
        assert_matches_quorumtool(daemon)
        assert status(daemon)["qdevice"] is None


def test_unnamed_node_uses_reverse_dns(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(nodes=(Node(1, name=None),)))
    text = words(votequorum_ipc(daemon, "status").stdout)
    assert text == words(quorumtool.output(daemon))
    (member,) = status(daemon)["members"]
    assert (member["name"], member["address"]) == ("localhost", "127.0.0.1")
    assert ["1", "1", "localhost", "(local)"] in text


def test_dns_lookup_times_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The DNS lookups in this test block until the status has been printed."""
    shown = threading.Event()

    def never(*_: object) -> tuple[str, str]:
        shown.wait()
        return "too late", ""

    monkeypatch.setattr(socket, "getnameinfo", never)
    monkeypatch.setattr(status_command, "_RESOLVE_TIMEOUT", 0.01)
    members = tuple(Member(node, "", node == 1, None, f"192.0.2.{node}") for node in (1, 2, 3))
    cluster = ClusterStatus(QuorumType.SET, None, 1, RingId(1, 1), True, members, None)
    assert status_command.with_resolved_names(cluster) == cluster
    shown.set()


def test_undecodable_address_is_not_resolved() -> None:
    """The other addresses are still resolved."""
    members = tuple(
        Member(node, "", node == 1, None, f"127.0.0.{end}") for node, end in ((1, "\udcff"), (2, "1"))
    )
    cluster = ClusterStatus(QuorumType.SET, None, 1, RingId(1, 1), True, members, None)
    assert status_command.with_resolved_names(cluster).names == {1: "127.0.0.\udcff", 2: "localhost"}


def test_status_is_partial_without_quorum_provider(
    start_daemon: StartDaemon,
) -> None:
    """corosync-quorumtool prints nothing in this case."""
    daemon = start_daemon(Config(provider=None))
    theirs = daemon.run(["corosync-quorumtool", "-s"])
    assert (theirs.returncode, theirs.stdout) == (1, "")

    ours = votequorum_ipc(daemon, "status")
    with daemon.namespace(), CQuorum() as quorum:
        assert quorum.getquorate() == (CS_OK, 1)
        assert quorum.trackstart(1) == CS_OK
        (_, ring_id, members, _, _), _ = quorum.take()
    shape = status(daemon)
    assert ours.returncode == theirs.returncode
    assert ["Quorum", "provider:", "Not", "configured"] in words(ours.stdout)
    assert ["Votequorum", "information"] not in words(ours.stdout)
    assert (shape["quorum_type"], shape["provider"], shape["votequorum"]) == ("FREE", None, None)
    assert (shape["ring_id"]["nodeid"], shape["ring_id"]["seq"]) == ring_id
    assert [member["node_id"] for member in shape["members"]] == list(members) == [1]
    assert ["Quorate:", "Unknown"] in words(ours.stdout)
    assert (shape["node_id"], shape["quorate"]) == (1, None)


@pytest.mark.parametrize("command", [["status"], ["qdevice", "status"], ["qdevice", "unregister"]])
def test_timeout_error_is_one_line(daemon: Daemon, command: list[str]) -> None:
    with daemon.frozen():
        result = votequorum_ipc(daemon, *command, "--timeout", "0.2", "--json")
    error = json.loads(result.stdout)["error"]
    assert (result.returncode, error["code"]) == (1, "TIMEOUT")
    assert error["message"].startswith("corosync did not respond within 0.2 s; it may be stopped")
    assert result.stderr == f"votequorum-ipc: {error['message']}\n"
    assert "did not respond" not in votequorum_ipc(daemon, *command, "--timeout", str(DEADLINE)).stderr


async def test_status_lists_same_cpg_groups_as_cpgtool(daemon: Daemon) -> None:
    async with Cpg.initialize() as one, Cpg.initialize() as other:
        await one.join("a b")
        await other.join("c")
        groups = (await trio.to_thread.run_sync(status, daemon, "--groups"))["groups"]
        printed = daemon.run(["corosync-cpgtool", "-d", ","], check=True).stdout
        text = (await trio.to_thread.run_sync(votequorum_ipc, daemon, "status", "--groups")).stdout
    shown = [f"{name},{each['pid']},{each['node_id']}" for name in groups for each in groups[name]]
    assert sorted(shown) == sorted(printed.splitlines()[1:])
    assert re.search(rf"^a b +{os.getpid()}  node1$", text, re.MULTILINE)


async def test_wait_for_option_blocks_until_nodes_join() -> None:
    async with simulated_cluster(nodes=3) as cluster:
        cluster.kill(3)
        arguments = ["status", "--address", cluster.address(1), "--wait-for", "node3", "--wait-for", "2"]
        for seconds in ("0.5", "5", "50"):
            early = await trio.to_thread.run_sync(run_cli, *arguments, "--timeout", seconds)
            # If the timeout expires before the first response, node 2 is listed as missing too.
            if not early.stderr.endswith(": 2, node3\n"):
                break
        cluster.up(3)
        late = await trio.to_thread.run_sync(run_cli, *arguments)
        typo = await trio.to_thread.run_sync(run_cli, *arguments, "--wait-for", "nod1")
    assert (early.returncode, early.stderr) == (
        1,
        f"votequorum-ipc: timed out after {seconds} s waiting for these nodes to join: node3\n",
    )
    assert late.returncode == 0
    assert (typo.returncode, typo.stderr) == (1, "votequorum-ipc: not in the node list: nod1\n")


def test_wait_for_option_times_out_without_daemon() -> None:
    address = f"@not-running-{os.getpid()}-{{service}}"
    result = run_cli("status", "--address", address, "--wait-for", "1", "--timeout", "0.5")
    assert (result.returncode, result.stderr) == (
        1,
        "votequorum-ipc: timed out after 0.5 s waiting for these nodes to join: 1\n",
    )


def test_slow_dns_lookup_affects_only_one_node(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()

    def getnameinfo(address, flags):
        if address[0] == "192.0.2.1":
            release.wait(DEADLINE)
        return f"host{address[0][-1]}", "0"

    monkeypatch.setattr(socket, "getnameinfo", getnameinfo)
    members = tuple(Member(node, "", node == 1, None, f"192.0.2.{node}") for node in (1, 2, 3))
    unnamed = ClusterStatus(QuorumType.SET, None, 1, RingId(1, 1), True, members, None)
    try:
        named = status_command.with_resolved_names(unnamed)
    finally:
        release.set()
    assert [member.name for member in named.members] == ["", "host2", "host3"]


@pytest.mark.parametrize("address", ["@{service}", "@votequorum", "@quorum", "@cfg"])
def test_status_is_the_same_with_an_explicit_address(shm_daemon: Daemon, address: str) -> None:
    # On a busy machine, the statistics can change between runs, and `status` may not wait long enough for the
    # links.
    moving = {"time": None, "totem": None, "scheduling_misses": None}

    def agree() -> bool:
        return status(shm_daemon) | moving == status(shm_daemon, "--address", address) | moving

    eventually(
        agree,
        otherwise=lambda: f"status {status(shm_daemon)} equals {status(shm_daemon, '--address', address)}",
    )


def test_address_option_accepts_a_socket_path(start_daemon: StartDaemon) -> None:
    """Given the path of the votequorum socket, `status` also finds cmap, which has the node names."""
    daemon = start_daemon(Config(filesystem_sockets=True))
    shape = json.loads(run_cli("status", "--json", "--address", str(daemon.socket_path("votequorum"))).stdout)
    (member,) = shape["members"]
    assert (shape["quorate"], shape["provider"], member["name"]) == (True, "corosync_votequorum", "node1")


def test_status_needs_only_votequorum_socket(start_daemon: StartDaemon, tmp_path: Path) -> None:
    """Votes and members are unchanged, and everything else is unknown."""
    options = {"auto_tie_breaker": 1, "wait_for_all": 1}
    daemon = start_daemon(Config(filesystem_sockets=True, quorum=options))
    whole_address, alone = str(daemon.socket_path("votequorum")), tmp_path / "elsewhere"
    alone.symlink_to(whole_address)
    whole = json.loads(run_cli("status", "--json", "--address", whole_address).stdout)
    part = json.loads(run_cli("status", "--json", "--address", str(alone)).stdout)
    (member,) = whole["members"]
    assert {**part, "time": None} == {
        **whole,
        "time": None,
        "provider": None,
        "members": [{**member, "name": None, "address": None}],
        "margin": None,
        "links": None,
        "totem": None,
        "scheduling_misses": None,
    }
    assert whole["margin"]["alone"] == [1]
    text = run_cli("status", "--address", str(alone)).stdout
    assert ["Quorum", "provider:", "unknown"] in words(text)


async def until(votequorum: Votequorum, condition: Callable[[InfoFlags], bool]) -> None:
    """Wait until the node's flags satisfy `condition`. They only change once all nodes are informed."""
    with trio.fail_after(DEADLINE):
        while not condition((await votequorum.getinfo()).flags):
            pass


async def current_ring_id(votequorum: Votequorum) -> RingId:
    await votequorum.trackstart(flags=TrackFlags.CURRENT)
    nodelist, _ = await votequorum.next_event(), await votequorum.next_event()
    assert isinstance(nodelist, NodelistNotification)
    return nodelist.ring_id


def test_full_shared_memory_is_named(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    # This only affects the mount namespace of the daemon's host. A chrooted daemon needs a restart.
    daemon.run(["mount", "-t", "tmpfs", "-o", "size=32m", "tmpfs", "/dev/shm"], check=True)
    daemon.restart()
    daemon.run(["cp", "/dev/zero", "/dev/shm/filler", "--sparse=never"], check=False)
    result = votequorum_ipc(daemon, "status")
    assert result.returncode == 1
    assert "/dev/shm has no space left" in result.stderr


@pytest.mark.parametrize("options", [[], ["--timeout", "8"]])
def test_announced_device_wait_applies(monkeypatch: pytest.MonkeyPatch, options: list[str]) -> None:
    """Without --timeout, the wait must cover the time that corosync gives the device."""
    pending = ClusterStatus(QuorumType.SET, None, 1, RingId(1, 5), False, (), None, being_decided=True)
    waits = []

    async def read_once(address: str | None, *, link_seconds: float, decided_within: float) -> Overview:
        waits.append(decided_within)
        return Overview(pending, device_seconds=36.6)

    monkeypatch.setattr("votequorum_ipc.cli.status.read_once", read_once)
    result = CliRunner().invoke(app, ["status", *options])
    assert f"waiting up to {waits[1]:g} s" in result.output
    if not options:
        assert waits[1] == 36.6
