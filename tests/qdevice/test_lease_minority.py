"""Tests when a device withholds its vote from a partition, and when it warns about its votes."""

from __future__ import annotations

import contextlib
import logging
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from harness.config import Config, Device, Node
from harness.waiting import DEADLINE, eventually_async
from tests.conftest import StartCluster, StartDaemon
from votequorum_ipc import Cfg, Cmap, ValueType, Votequorum
from votequorum_ipc.qdevice import Ballot, Lease, QuorumDevice, run_qdevice, settings
from votequorum_ipc.testing import DeviceConfig, SimulatedCluster, simulated_cluster

from .support import CONFIRMED

MINORITY = "votes with the device, not a majority"


class RunningLease:
    """Collects the ballots of a device."""

    def __init__(self) -> None:
        self.sender, self._ballots = trio.open_memory_channel[Ballot](float("inf"))

    async def ballot(self) -> Ballot:
        """Return a ballot that reflects everything that happened before this call."""
        with contextlib.suppress(trio.WouldBlock):
            while True:
                self._ballots.receive_nowait()
        # One round may be in progress, and the next one rereads the settings only after its poll.
        ballots: list[Ballot] = []
        with trio.fail_after(DEADLINE):
            while len(ballots) < 3 or ballots[-1].vote is None:
                ballots.append(await self._ballots.receive())
        return ballots[-1]


def confirmed_lease(directory: Path) -> Lease:
    (directory / "lease.2").write_bytes(CONFIRMED)
    return Lease(directory)


@contextlib.asynccontextmanager
async def lease(directory: Path, **options: Any) -> AsyncIterator[RunningLease]:
    device = RunningLease()
    vote = confirmed_lease(directory)
    run = partial(run_qdevice, "lease", vote, 0.02, report=device.sender.send_nowait, **options)
    async with trio.open_nursery() as nursery:
        await nursery.start(run)
        yield device
        nursery.cancel_scope.cancel()


def start_alone(cluster: SimulatedCluster) -> None:
    cluster.kill(*cluster.config.nodeids)
    cluster.up(1)


@pytest.mark.parametrize(("nodes", "votes"), [(3, 1), (5, 3)])
async def test_no_vote_for_minority_after_cold_start(tmp_path: Path, nodes: int, votes: int) -> None:
    async with simulated_cluster(nodes, device=DeviceConfig(votes=votes)) as cluster:
        start_alone(cluster)
        async with lease(tmp_path, address=cluster.address(1)) as device:
            assert MINORITY in (await device.ballot()).reason
            assert not cluster.model.node(1).quorate
            assert not (tmp_path / "lease.3").exists(), "the lease must remain available to the other nodes"
            cluster.up(2)
            assert (await device.ballot()).vote


async def test_master_wins_keeps_minority_vote(tmp_path: Path) -> None:
    async with simulated_cluster(4, device=DeviceConfig(votes=1)) as cluster:
        start_alone(cluster)
        async with lease(tmp_path, address=cluster.address(1), master_wins=True) as device:
            assert (await device.ballot()).vote
            assert cluster.model.node(1).quorate


@pytest.mark.parametrize("expected_votes", [4, 6, 7])
async def test_setexpected_keeps_minority_vote(tmp_path: Path, expected_votes: int) -> None:
    """A node that has just started expects 5 votes, so these values lie on both sides of that."""
    async with (
        simulated_cluster(5, device=DeviceConfig(votes=3)) as cluster,
        lease(tmp_path, address=cluster.address(1)) as device,
        await cluster.connect(1) as votequorum,
    ):
        cluster.kill(2, 3, 4, 5)
        assert MINORITY in (await device.ballot()).reason
        await votequorum.setexpected(expected_votes)
        assert (await device.ballot()).vote
        assert cluster.model.node(1).quorate


async def test_corosync_all_votes_are_no_override(start_daemon: StartDaemon, tmp_path: Path) -> None:
    nodes = tuple(Node(nodeid, f"127.0.0.{nodeid}") for nodeid in (1, 2, 3))
    daemon = start_daemon(Config(nodes=nodes, device=Device(model="votequorum-ipc", votes=1)))
    with daemon.namespace():
        async with lease(tmp_path) as device, Votequorum.initialize() as votequorum:
            await votequorum.setexpected(4)
            assert MINORITY in (await device.ballot()).reason


async def test_override_holds_if_larger_minority_suffices(tmp_path: Path) -> None:
    """The lone node must keep the lease, so that quorum returns as soon as a second node does."""
    async with (
        simulated_cluster(5, device=DeviceConfig(votes=1)) as cluster,
        lease(tmp_path, address=cluster.address(1)) as device,
        await cluster.connect(1) as votequorum,
    ):
        cluster.kill(2, 3, 4, 5)
        await device.ballot()
        await votequorum.setexpected(4)
        assert (await device.ballot()).vote
        assert not cluster.has_quorum(1)


async def test_override_counts_restored_device_votes(tmp_path: Path) -> None:
    """A rescue sets the device's votes to 0, and another node's file restores them, but not in this cmap."""
    async with (
        simulated_cluster(5, device=DeviceConfig(votes=1)) as cluster,
        lease(tmp_path, address=cluster.address(1)) as device,
        Cmap.initialize(address=cluster.address(1)) as cmap,
        await cluster.connect(1) as votequorum,
    ):
        cluster.kill(2, 3, 4, 5)
        await device.ballot()
        await cmap.set("quorum.device.votes", 0, ValueType.UINT32)
        await votequorum.setexpected(1)
        cluster.up(2, 3)
        await device.ballot()
        cluster.kill(3)
        assert (await device.ballot()).vote
        info = await votequorum.getinfo()
        assert (info.qdevice_votes, info.quorum, info.quorate) == (1, 3, True)


async def test_reload_is_not_taken_for_setexpected(tmp_path: Path) -> None:
    """A reload also lowers the expected votes, and votequorum sends the same notification."""
    async with (
        simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster,
        lease(tmp_path, address=cluster.address(1)) as device,
    ):
        cluster.kill(2, 3)
        await device.ballot()
        cluster.reload(cluster.config)
        assert MINORITY in (await device.ballot()).reason


@pytest.mark.parametrize(("nodes", "votes"), [(5, 1), (6, 2), (7, 3)])
@pytest.mark.parametrize("changed_on", [1, 2])
async def test_key_change_is_no_override(tmp_path: Path, nodes: int, votes: int, changed_on: int) -> None:
    """A key change resets the expected votes on all members, but only shows in one node's cmap."""
    async with (
        simulated_cluster(nodes, device=DeviceConfig(votes=votes)) as cluster,
        lease(tmp_path, address=cluster.address(1)) as device,
        Cmap.initialize(address=cluster.address(changed_on)) as cmap,
        await cluster.connect(1) as votequorum,
    ):
        cluster.kill(*range(3, nodes + 1))
        await device.ballot()
        await cmap.set("quorum.device.timeout", 20_000, ValueType.UINT32)
        assert MINORITY in (await device.ballot()).reason
        assert (await votequorum.getinfo()).node_expected_votes == nodes


@pytest.mark.slow
async def test_corosync_remote_key_change(start_cluster: StartCluster, tmp_path: Path) -> None:
    nodes = tuple(Node(nodeid) for nodeid in range(1, 6))
    cluster = start_cluster(Config(nodes=nodes, device=Device(model="votequorum-ipc", votes=1)))
    for nodeid in (3, 4, 5):
        cluster[nodeid].discard()
    await cluster.until_agreed()
    with cluster[1].namespace():
        async with lease(tmp_path) as device:
            assert MINORITY in (await device.ballot()).reason
            cluster[2].run(["corosync-cmapctl", "-s", "quorum.device.timeout", "u32", "20000"], check=True)
            await eventually_async(
                lambda: (cluster[1].info() or {}).get("node_expected_votes") == 5,
                otherwise=cluster.describe,
            )
            assert MINORITY in (await device.ballot()).reason


async def next_vote(device: QuorumDevice, vote: Lease) -> bool:
    decision = await vote(await device.next_view(interval=0))
    await device.cast(decision)
    return decision


@pytest.mark.usefixtures("long_cmap_timeout")
async def test_override_raised_to_initial_value(tmp_path: Path) -> None:
    """corosync adds the device's votes to the operator's value. A reload ends the override immediately."""
    vote = confirmed_lease(tmp_path)
    async with simulated_cluster(6, expected_votes=4, device=DeviceConfig(votes=2)) as cluster:
        cluster.kill(3, 4, 5, 6)
        async with await cluster.connect(1) as votequorum:
            await votequorum.setexpected(2)
            assert (await votequorum.getinfo()).node_expected_votes == 4
        async with QuorumDevice("lease", address=cluster.address(1)) as device:
            assert await next_vote(device, vote)
            cluster.reload(cluster.config)
            assert not await next_vote(device, vote)


@pytest.mark.usefixtures("long_cmap_timeout")
async def test_lower_initial_value_is_no_override(tmp_path: Path) -> None:
    """The first view after a reload must not compare the new expected votes with the old file's."""
    vote = confirmed_lease(tmp_path)
    async with simulated_cluster(5, expected_votes=6, device=DeviceConfig(votes=1)) as cluster:
        cluster.kill(3, 4, 5)
        async with QuorumDevice("lease", address=cluster.address(1)) as device:
            assert not await next_vote(device, vote)
            cluster.reload(replace(cluster.config, expected_votes=None))
            assert not await next_vote(device, vote)


async def test_rejoined_nodes_end_override(tmp_path: Path) -> None:
    """corosync still records the operator's value after a joining node has restored the initial one."""
    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster:
        start_alone(cluster)
        async with (
            lease(tmp_path, address=cluster.address(1)) as device,
            await cluster.connect(1) as votequorum,
        ):
            await votequorum.setexpected(1)
            assert (await device.ballot()).vote
            cluster.up(2)
            assert (await device.ballot()).vote
            cluster.kill(2)
            assert MINORITY in (await device.ballot()).reason
            assert (await votequorum.getinfo()).node_expected_votes == 3


@pytest.mark.parametrize(("survivors", "change"), [(1, "up"), (2, "kill")])
async def test_override_outlasts_membership(tmp_path: Path, survivors: int, change: str) -> None:
    """With outdated expected votes, a minority can reach the initial value."""
    async with simulated_cluster(6, expected_votes=4, device=DeviceConfig(votes=2)) as cluster:
        cluster.kill(*range(survivors + 1, 7))
        async with (
            lease(tmp_path, address=cluster.address(1)) as device,
            await cluster.connect(1) as votequorum,
        ):
            await votequorum.setexpected(survivors)
            assert (await device.ballot()).vote
            getattr(cluster, change)(2)
            assert (await device.ballot()).vote
            assert (await votequorum.getinfo()).node_expected_votes == 4


async def test_device_votes_are_polled(tmp_path: Path) -> None:
    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster:
        start_alone(cluster)
        address = cluster.address(1)
        async with lease(tmp_path, address=address) as device, Cmap.initialize(address=address) as cmap:
            assert MINORITY in (await device.ballot()).reason
            await cmap.set("quorum.device.votes", 2, ValueType.UINT32)
            assert (await device.ballot()).vote


async def test_corosync_reload_and_setexpected(start_daemon: StartDaemon, tmp_path: Path) -> None:
    """One of three real nodes starts alone."""
    nodes = tuple(Node(nodeid, f"127.0.0.{nodeid}") for nodeid in (1, 2, 3))
    daemon = start_daemon(Config(nodes=nodes, device=Device(model="votequorum-ipc", votes=1)))
    directory = tmp_path / "lease"
    directory.mkdir()
    with daemon.namespace():
        async with lease(directory) as device, Votequorum.initialize() as votequorum, Cfg.initialize() as cfg:
            assert MINORITY in (await device.ballot()).reason
            await votequorum.setexpected(4)
            await device.ballot()
            await cfg.reload_config()
            assert MINORITY in (await device.ballot()).reason
            assert (await votequorum.getinfo()).node_expected_votes == 3
            await votequorum.setexpected(4)
            await device.ballot()
            await votequorum.setexpected(3)
            assert MINORITY in (await device.ballot()).reason, "the initial value is no override"
            await votequorum.setexpected(1)
            assert (await device.ballot()).vote
            await cfg.reload_config()
            assert MINORITY in (await device.ballot()).reason
            await votequorum.setexpected(2)
            assert (await device.ballot()).vote


async def test_tracking_overrides_expected_votes(
    start_daemon: StartDaemon, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """corosync then expects only the nodes' votes, which must not be taken for setexpected."""
    nodes = tuple(Node(nodeid, f"127.0.0.{nodeid}") for nodeid in range(1, 6))
    options = {"expected_votes": 7, "expected_votes_tracking": 1}
    daemon = start_daemon(Config(nodes=nodes, quorum=options, device=Device(model="votequorum-ipc", votes=2)))
    directory = tmp_path / "lease"
    directory.mkdir()
    with daemon.namespace():
        async with lease(directory) as device, Votequorum.initialize() as votequorum:
            assert MINORITY in (await device.ballot()).reason
            assert not (await votequorum.getinfo()).quorate
            await votequorum.setexpected(3)
            assert MINORITY in (await device.ballot()).reason
            assert (await votequorum.getinfo()).node_expected_votes == 5
    assert "remove expected_votes_tracking and set expected_votes: 7" in caplog.text


async def test_no_vote_until_node_list_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with simulated_cluster(2, device=DeviceConfig(votes=1)) as cluster:
        monkeypatch.setattr(settings, "_READ_TIMEOUT", 0)
        async with lease(tmp_path, address=cluster.address(1)) as device:
            assert (await device.ballot()).reason == "corosync has not reported the node list yet"
            monkeypatch.setattr(settings, "_READ_TIMEOUT", DEADLINE)
            assert (await device.ballot()).vote


@pytest.mark.parametrize("name", ["socket", "votequorum"], ids=["no address", "no listener"])
async def test_lease_votes_without_cmap(start_daemon: StartDaemon, tmp_path: Path, name: str) -> None:
    """Without the node list, the device cannot know that one node is a minority."""
    nodes = tuple(Node(nodeid, f"127.0.0.{nodeid}") for nodeid in (1, 2, 3))
    device_config = Device(model="votequorum-ipc", votes=1)
    daemon = start_daemon(Config(nodes=nodes, device=device_config, filesystem_sockets=True))
    address = tmp_path / name
    address.symlink_to(daemon.socket_path("votequorum"))
    directory = tmp_path / "lease"
    directory.mkdir()
    async with lease(directory, address=address) as device:
        assert (await device.ballot()).vote


@pytest.mark.parametrize(
    ("nodes", "votes", "uses_lease", "remedies"),
    [
        (5, 2, True, ["set expected_votes: 7"]),
        (3, 1, False, []),
        (3, 1, True, []),
        (4, 1, False, []),
        (5, None, False, []),
    ],
)
async def test_unsafe_votes_are_logged_once(
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    nodes: int,
    votes: int | None,
    uses_lease: bool,
    remedies: list[str],
) -> None:
    caplog.set_level(logging.WARNING)
    async with simulated_cluster(nodes, device=DeviceConfig(votes=votes)) as cluster:
        if uses_lease:
            async with lease(tmp_path, address=cluster.address(1)) as device:
                await device.ballot()
        else:
            async with QuorumDevice("own", address=cluster.address(1)) as own:
                await own.cast(True)
                await own.cast(True)
    assert re.findall(r"set expected_votes: \d+", caplog.text) == remedies


@pytest.mark.parametrize(("master_wins", "is_quorate"), [(False, False), (True, True)])
async def test_own_loop_cannot_make_second_quorum(master_wins: bool, is_quorate: bool) -> None:
    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster:
        cluster.kill(1, 2, 3)
        cluster.up(1, 2, 3, groups=[{1, 2}, {3}])
        async with QuorumDevice("own", address=cluster.address(3), master_wins=master_wins) as own:
            await own.cast(True)
            assert (await own.next_view(0.01)).quorate is is_quorate


async def test_own_loop_logs_withheld_vote(caplog: pytest.LogCaptureFixture) -> None:
    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster:
        start_alone(cluster)
        async with QuorumDevice("own", address=cluster.address(1)) as own:
            await own.cast(True)
            await own.cast(True)
    assert caplog.text.count("does not vote: the other nodes could be quorate") == 1


async def test_withheld_vote_is_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    ballots: list[Ballot] = []
    async with simulated_cluster(3, device=DeviceConfig(votes=1)) as cluster, trio.open_nursery() as nursery:
        start_alone(cluster)
        options = {"address": cluster.address(1), "report": ballots.append}
        await nursery.start(partial(run_qdevice, "own", lambda view: True, 0.01, **options))
        await eventually_async(lambda: len(ballots) > 1)
        nursery.cancel_scope.cancel()
    assert ballots[0].vote is False
    [warning] = [record for record in caplog.records if record.levelno == logging.WARNING]
    assert "set expected_votes: 4" in warning.getMessage()


async def test_withheld_vote_leaves_lease_to_others(tmp_path: Path) -> None:
    async with simulated_cluster(5, device=DeviceConfig(votes=2)) as cluster:
        cluster.kill(3, 4, 5)
        async with lease(tmp_path, address=cluster.address(1)) as device:
            assert "the other nodes could be quorate" in (await device.ballot()).reason
            assert not (tmp_path / "lease.3").exists()
            async with Votequorum.initialize(address=cluster.address(1)) as votequorum:
                await votequorum.setexpected(2)
            assert (await device.ballot()).vote


async def test_setvotes_keeps_vote(tmp_path: Path) -> None:
    async with simulated_cluster(6, device=DeviceConfig(votes=2)) as cluster:
        cluster.kill(3, 4, 5, 6)
        async with lease(tmp_path, address=cluster.address(1)) as device:
            async with Votequorum.initialize(address=cluster.address(1)) as votequorum:
                await votequorum.setvotes(1, 5)
            assert (await device.ballot()).vote
