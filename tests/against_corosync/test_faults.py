"""The simulator's faults look like corosync's: each test runs against both."""

from __future__ import annotations

import contextlib
import errno
import shutil
import signal
from dataclasses import replace
from functools import partial

import pytest
import trio

from harness import installation
from harness.config import Config, Device, Node
from harness.daemon import Daemon
from harness.switch import address
from harness.waiting import DEADLINE, eventually_async
from tests.against_corosync.simulator import as_model, output_of, served
from votequorum_ipc import Cfg, Cmap, CsErrorCode, Quorum, TryAgain, Votequorum
from votequorum_ipc.cluster.corosync_conf import parse_corosync_conf
from votequorum_ipc.ipc import connect
from votequorum_ipc.testing import simulated_cluster
from votequorum_ipc.types import ValueType
from votequorum_ipc.wire import cpg

pytestmark = pytest.mark.extended

SILENCE = 0.2
"""Seconds for which a call must stay pending to count as blocked."""

THREE = Config(nodes=(Node(1), Node(2), Node(3)))


class Real:
    """A real cluster with the interface of a simulated one."""

    def __init__(self, cluster):
        self.cluster = cluster

    async def open(self, client, node, **options):
        with self.cluster[node].namespace():
            return await client.initialize(**options)

    def pause(self, node):
        self.cluster[node].signal(signal.SIGSTOP)

    def resume(self, node):
        self.cluster[node].signal(signal.SIGCONT)

    def partition(self, *groups):
        self.cluster.partition(*groups)

    def kill(self, node):
        self.cluster[node].kill()


class Simulated:
    """A simulated cluster that runs in real time."""

    def __init__(self, cluster):
        self.cluster = cluster

    async def open(self, client, node, **options):
        return await client.initialize(address=self.cluster.address(node), **options)

    def __getattr__(self, name):
        return getattr(self.cluster, name)


@pytest.fixture(params=["corosync", "simulator"])
def open_subject(request, start_cluster, tmp_path):
    @contextlib.asynccontextmanager
    async def open_subject(config):
        if request.param == "corosync":
            yield Real(start_cluster(config))
            return
        async with (
            simulated_cluster(config=parsed(config, tmp_path), detection_delay=True) as cluster,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(cluster.keep_time)
            yield Simulated(cluster)
            nursery.cancel_scope.cancel()

    return open_subject


def parsed(config, directory):
    """The model's configuration, read from the file that a real cluster would get."""
    if len(config.nodes) > 1:
        config = replace(config, nodes=tuple(replace(n, address=address(n.nodeid)) for n in config.nodes))
    return parse_corosync_conf(config.render(directory)).cluster


async def next_members(quorum):
    with trio.fail_after(DEADLINE):
        return (await quorum.next_event()).members


async def tracking(subject, node):
    quorum = await subject.open(Quorum, node, model=0)
    await quorum.trackstart()
    assert await next_members(quorum) == (1, 2, 3)
    return quorum


async def test_frozen_node_leaves_membership_and_rejoins(open_subject):
    """A paused daemon does not respond, and its peers drop it until it resumes."""
    async with (
        open_subject(THREE) as subject,
        await subject.open(Votequorum, 1) as hung,
        await tracking(subject, 2) as peer,
        trio.open_nursery() as nursery,
    ):
        subject.pause(1)
        assert await next_members(peer) == (2, 3)
        completed = []

        async def call():
            completed.append((await hung.getinfo()).node_id)

        nursery.start_soon(call)
        with trio.move_on_after(SILENCE) as connecting:
            await subject.open(Votequorum, 1)
        assert connecting.cancelled_caught
        assert completed == []

        subject.resume(1)
        assert await next_members(peer) == (1, 2, 3)
    assert completed == [1]


async def test_isolated_node_is_quorate_until_timeout(open_subject):
    async with open_subject(THREE) as subject, await tracking(subject, 1) as isolated:
        async with await subject.open(Cmap, 1) as cmap:
            token = await cmap.get("runtime.config.totem.token") / 1000
            consensus = await cmap.get("runtime.config.totem.consensus") / 1000
        started = trio.current_time()
        subject.partition((1,), (2, 3))
        async with await subject.open(Quorum, 1) as new_client:
            assert await new_client.getquorate()
        assert await next_members(isolated) == (1,)
        # Only the lower bound is independent of load. The last token may have passed before the partition.
        assert trio.current_time() - started > token / 2 + consensus
        assert not await isolated.getquorate()


async def hold_membership_change(subject, votequorum):
    """Kill node 2 while a silent device on node 1 blocks the resulting quorum decision."""
    await votequorum.trackstart()
    ring_id = (await votequorum.next_event()).ring_id
    await votequorum.qdevice_register("silent")
    await votequorum.qdevice_poll("silent", False, ring_id)
    subject.kill(2)
    with trio.fail_after(DEADLINE):
        async for event in votequorum.events():
            if getattr(event, "ring_id", ring_id) != ring_id:
                return event.ring_id
    raise AssertionError("the event stream has ended")


WITH_DEVICE = Config(nodes=(Node(1), Node(2)), device=Device(votes=1, timeout=600_000, sync_timeout=600_000))


async def test_quorum_can_be_stale_during_membership_sync(open_subject):
    """During a membership change, a new connection gets the previous decision; an old one blocks."""
    async with (
        open_subject(WITH_DEVICE) as subject,
        await subject.open(Votequorum, 1) as votequorum,
        await subject.open(Quorum, 1) as old_client,
    ):
        ring_id = await hold_membership_change(subject, votequorum)
        with trio.fail_after(DEADLINE):
            async with await subject.open(Quorum, 1) as new_client:
                assert await new_client.getquorate()
        with trio.move_on_after(SILENCE) as waiting:
            await old_client.getquorate()
        assert waiting.cancelled_caught
        await votequorum.qdevice_poll("silent", False, ring_id)
        assert not await old_client.getquorate()


async def test_busy_response_matches_corosync(start_cluster, host):
    join = cpg.JOIN.encode(group_name="group", pid=1, flags=0)
    real = Real(start_cluster(WITH_DEVICE))
    async with await real.open(Votequorum, 1) as votequorum:
        await hold_membership_change(real, votequorum)
        with real.cluster[1].namespace():
            async with connect("cpg") as connection:
                expected = await connection.request(join)
    async with served(as_model(Config()), "shm") as simulation, connect("cpg") as connection:
        simulation.set_busy(1)
        response = await connection.request(join)
    # The padding between the header's three fields is uninitialized in corosync.
    assert memoryview(response).cast("i")[::2].tolist() == memoryview(expected).cast("i")[::2].tolist()
    assert memoryview(response).cast("i")[4] == CsErrorCode.TRY_AGAIN


async def test_busy_daemon_refuses_connection(host, tmp_path):
    """The error is the same as from a real daemon that is still starting."""
    if shutil.which("tc") is None:
        pytest.skip("tc is not installed (apt install iproute2)")
    # A queue without capacity drops the token, so corosync never completes its first membership.
    added = host.run(["tc", "qdisc", "add", "dev", "lo", "root", "pfifo", "limit", "0"])
    if "qdisc kind is unknown" in added.stderr or "not supported" in added.stderr:
        pytest.skip("the kernel has no pfifo queueing discipline")
    assert added.returncode == 0, added.stderr
    daemon = Daemon(host, Config(), tmp_path)
    daemon.start()
    try:
        await eventually_async(lambda: daemon.handshake("quorum") is not None)
        assert daemon.handshake("quorum") == -errno.EAGAIN
        with pytest.raises(TryAgain) as real:
            await Quorum.initialize()
    finally:
        daemon.discard()
    async with served(as_model(Config()), "shm") as simulation:
        simulation.set_busy(1)
        with pytest.raises(TryAgain) as simulated:
            await Quorum.initialize()
    assert str(simulated.value) == str(real.value)


@pytest.mark.real_root
async def test_denied_access_matches_corosync(start_daemon, host):
    command = ["corosync-cmapctl", "-g", "totem.version"]
    expected = await output_of(start_daemon(Config()).host, command, uid=65534, gid=65534)
    assert "CS_ERR_ACCESS" in expected.err
    async with served(as_model(Config()), "shm") as simulation:
        simulation.deny_access(1)
        assert await output_of(host, command) == expected


TOTEM_SECTIONS = {
    "defaults": {"token": 0, "token_coefficient": 650},
    "overrides": {
        "token": 1234,
        "token_coefficient": 100,
        "token_retransmits_before_loss_const": 10,
        "token_warning": 0,
        "consensus": 5000,
        "block_unlisted_ips": "no",
        "knet_compression_level": -1,
        "interface": [("linknumber", 0), ("knet_pong_count", 3), ("knet_ping_interval", 400)],
    },
}


@pytest.mark.parametrize("totem", TOTEM_SECTIONS.values(), ids=TOTEM_SECTIONS)
async def test_totem_keys_match_corosync(start_daemon, tmp_path, totem):
    nodes = tuple(Node(nodeid, address=f"127.0.0.{nodeid}") for nodeid in (1, 2, 3, 4))
    config = Config(nodes=nodes, knet=True, totem=totem)

    async def read(address):
        async with Cmap.initialize(address=address) as cmap:
            return {key: await cmap.get_typed(key) for key in await cmap.keys("runtime.config.totem.")}

    with start_daemon(config).namespace():
        expected = await read(None)
    async with simulated_cluster(config=parsed(config, tmp_path)) as cluster:
        simulated = await read(cluster.address(1))
    if installation.version() >= (3, 1, 10):
        # The simulator models 3.1.7, which doesn't publish this key.
        del expected["runtime.config.totem.interface.0.mcastport"]
    assert len(expected) > 20
    assert simulated == expected


async def test_totem_keys_are_updated_after_cmap_write(start_daemon, tmp_path):
    nodes = tuple(Node(nodeid, address=f"127.0.0.{nodeid}") for nodeid in (1, 2, 3))
    config = Config(nodes=nodes, knet=True, totem={"token": 4000})

    async def change_and_read(address):
        async with Cmap.initialize(address=address) as cmap, Cfg.initialize(address=address) as cfg:
            changes = [
                partial(cmap.set, "totem.token", 5000, ValueType.UINT32),
                partial(cmap.adjust_int, "totem.token", 1000),
                partial(cmap.set, "totem.token_coefficient", 100, ValueType.UINT32),
                partial(cmap.set, "totem.consensus", -1, ValueType.INT64),
                partial(cmap.set, "totem.knet_compression_level", "high", ValueType.STRING),
                partial(cmap.set, "totem.block_unlisted_ips", "maybe", ValueType.STRING),
                partial(cmap.delete, "totem.token"),
                cfg.reload_config,
            ]
            states = []
            for change in changes:
                await change()
                states.append(await cmap.items("runtime.config.totem."))
                states[-1].pop("runtime.config.totem.interface.0.mcastport", None)  # added in 3.1.10
            # On a reload, corosync derives the links' timers from the old token timeout. The
            # simulator doesn't model that.
            states[-1] = {key: value for key, value in states[-1].items() if ".interface." not in key}
            return states

    with start_daemon(config).namespace():
        expected = await change_and_read(None)
    async with simulated_cluster(config=parsed(config, tmp_path)) as cluster:
        simulated = await change_and_read(cluster.address(1))
    assert [state["runtime.config.totem.token"] for state in expected[:3]] == [5000, 6000, 6100]
    assert simulated == expected


async def test_heartbeats_are_counted_in_link_stats(open_subject):
    async with (
        open_subject(Config(nodes=(Node(1), Node(2)), knet=True)) as subject,
        await subject.open(Cmap, 1, map="stats") as stats,
    ):

        async def read(name):
            return await stats.get(f"stats.knet.node2.link0.{name}")

        with trio.fail_after(DEADLINE):
            while await read("tx_pong_packets") == 0:
                await trio.sleep(0.05)
        for kind in ("tx_ping", "rx_ping", "tx_pong", "rx_pong"):
            # The counters keep running, so each value is bracketed by two reads of the packet count.
            before = await read(f"{kind}_packets")
            size = await read(f"{kind}_bytes")
            after = await read(f"{kind}_packets")
            assert 0 < 26 * before <= size <= 26 * after, kind
        for direction in ("tx", "rx"):
            heartbeats = await read(f"{direction}_ping_packets") + await read(f"{direction}_pong_packets")
            assert await read(f"{direction}_total_packets") >= heartbeats
