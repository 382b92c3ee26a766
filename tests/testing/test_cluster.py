"""Tests of a simulated cluster that runs in the test's own event loop."""

from __future__ import annotations

from dataclasses import fields

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from votequorum_ipc import BadHandle, DispatchFlags, Library, QuorumState, watch_quorum
from votequorum_ipc.cluster import ClusterConfig, ConfigurationError
from votequorum_ipc.ipc.resources import Resources
from votequorum_ipc.testing import DeviceConfig, Latency, configuration, simulated_cluster
from votequorum_ipc.testing.cluster import QuorumOptions


def test_type_hints_list_every_quorum_option():
    """Editors and type checkers learn the keyword arguments from `QuorumOptions`."""
    options = {field.name for field in fields(ClusterConfig)} - {"nodes", "file_keys"}
    assert options == {*QuorumOptions.__annotations__}


async def test_node_can_start_while_a_qdevice_poll_is_overdue(mock_clock):
    """A node can start while another node's quorum device is late with its poll."""
    async with (
        simulated_cluster(nodes=2, device=DeviceConfig(votes=1)) as cluster,
        trio.open_nursery() as nursery,
    ):
        cluster.kill(2)
        cluster.qdevice(1)
        nursery.start_soon(cluster.keep_time)
        await wait_all_tasks_blocked()
        mock_clock.jump(5)
        cluster.up(2)
        assert (await (await cluster.connect(2)).getinfo()).node_id == 2
        nursery.cancel_scope.cancel()


async def test_invalid_config_leaves_node_down():
    device = DeviceConfig(votes=2)
    async with simulated_cluster(nodes=3, device=device, latency=Latency(seed=1)) as cluster:
        # Running nodes accept this in a reload, but corosync rejects it at startup.
        cluster.reload(configuration(3, {"device": device, "expected_votes": 3}))
        cluster.leave(3)
        with pytest.raises(ConfigurationError, match="votes is too high"):
            cluster.up(3)
        with pytest.raises(Library):
            await cluster.connect(3)
        cluster.settle()
        assert cluster.model.partitions() == [(1, 2)]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"device": True}, r"device must be a DeviceConfig, such as DeviceConfig\(\)"),
        ({"keep_time": True}, r"nursery.start_soon\(cluster.keep_time\)"),
        ({"two_nodes": True}, "unknown option 'two_nodes'; .* two_node,"),
        ({"latency": 0.1}, "latency must be a Latency"),
        ({"access": True}, "access must be an AccessRule, such as votequorum_ipc.daemon.AccessRule"),
        ({"transport": "tcp"}, "transport must be 'shm' or 'socket'"),
        ({"config": "corosync.conf"}, "config must be a ClusterConfig"),
        ({"nodes": ClusterConfig.of(3)}, "as `config=`"),
        ({"nodes": 3.0}, "nodes must be a number or node ids"),
        ({"token": "1000"}, "token must be an int"),
        ({"expected_votes": 3.5}, "expected_votes must be an int"),
    ],
)
async def test_invalid_argument_is_named(arguments, message):
    with pytest.raises((TypeError, ValueError), match=message):
        async with simulated_cluster(**arguments):
            pass


@pytest.mark.parametrize("enabled", [False, True, 0, 1])
async def test_tie_breaker_as_flag(enabled):
    async with simulated_cluster(4, auto_tie_breaker=enabled) as cluster:
        cluster.partition({1, 2})
        assert cluster.has_quorum(1) == enabled
        assert not cluster.has_quorum(3)


@pytest.mark.parametrize("stop", ["kill", "leave"])
async def test_handle_closes_under_stopped_clock(mock_clock, stop):
    async with simulated_cluster() as cluster, cluster.connect(1) as vq:
        getattr(cluster, stop)(1)
        with pytest.raises(Library):
            await vq.getinfo()
    assert "closed" in repr(vq)


async def test_watcher_notices_kill_under_stopped_clock(mock_clock):
    async with simulated_cluster() as cluster, watch_quorum(cluster.address(1)) as views:
        assert (await anext(views)).state is QuorumState.QUORATE
        cluster.kill(1)
        assert (await anext(views)).state is QuorumState.UNKNOWN


@pytest.mark.parametrize(("is_this_process", "seconds"), [(False, 0.03), (True, 0)])
async def test_closing_waits_for_exit_if_clock_jumps(autojump_clock, monkeypatch, is_this_process, seconds):
    monkeypatch.setattr(Resources, "server_is_this_process", lambda _: is_this_process)
    async with simulated_cluster() as cluster, cluster.connect(1):
        cluster.kill(1)
    assert trio.current_time() == pytest.approx(seconds)


@pytest.mark.parametrize("flags", [DispatchFlags.BLOCKING, DispatchFlags.ONE])
@pytest.mark.parametrize("connect", ["connect", "connect_quorum"])
async def test_dispatch_returns_when_cluster_stops(connect, flags):
    async with trio.open_nursery() as nursery, simulated_cluster() as cluster:
        handle = await getattr(cluster, connect)(1)
        nursery.start_soon(handle.dispatch, flags)
        await wait_all_tasks_blocked()
        assert nursery.child_tasks
    with pytest.raises(BadHandle):
        await handle.dispatch()
    await handle.finalize()  # a test's own cleanup may run after the cluster's


@pytest.mark.parametrize("latency", [None, Latency(seed=1)])
@pytest.mark.parametrize(("detection_delay", "seconds"), [(False, 0), (True, 0), (True, 20)])
async def test_paused_node_with_device_can_leave(detection_delay, seconds, latency):
    options = {"device": DeviceConfig(), "detection_delay": detection_delay, "latency": latency}
    async with simulated_cluster(2, **options) as cluster:
        cluster.qdevice(1)
        cluster.settle()
        cluster.pause(1)
        cluster.advance(seconds)
        cluster.leave(1)
        cluster.settle()
        cluster.up(1)
        cluster.qdevice(1)
        cluster.partition({1}, {2})
        cluster.settle()
        assert cluster.has_quorum(1)
