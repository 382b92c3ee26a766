"""Requests that were added in corosync 3 are never sent to corosync 2.x, which they would crash."""

import contextlib
import re
import struct
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
import trio

from harness.config import Config
from harness.waiting import DEADLINE, eventually
from tests.support import assert_no_leaks, error_code_of
from votequorum_ipc import (
    Cfg,
    Cmap,
    InvalidParam,
    MessageError,
    NotSupported,
    Quorum,
    Timeout,
    Votequorum,
    blocking,
)
from votequorum_ipc.ipc import handshake
from votequorum_ipc.ipc.call_order import CallOrder

VERSION_2_KEY = "runtime.totem.pg.mrp.srp.mtt_rx_token"
"""Set by `corosync_totem_stats_init` in corosync 2.4."""


@dataclass(frozen=True)
class PosingAsVersion2(Config):
    """Clients cannot write under `runtime.totem.`, but the configuration file can."""

    def render(self, state_dir):
        *sections, name = VERSION_2_KEY.split(".")
        opening = "".join(f"{section} {{\n" for section in sections)
        return super().render(state_dir) + opening + f"{name}: 0\n" + "}\n" * len(sections)


def requests_received(node, service_id):
    """The number of requests on each open connection to a service, according to corosync."""
    printed = node.run(["corosync-cmapctl", "-m", "stats", f"stats.ipcs.service{service_id}."], check=True)
    return [int(count) for count in re.findall(r"\.requests \(u64\) = (\d+)", printed.stdout)]


async def test_v2_daemon_gets_no_v3_requests(start_daemon):
    node = start_daemon(PosingAsVersion2())
    with node.namespace():
        with pytest.raises(NotSupported, match=r"model 1 requires corosync 3\.1\.0 .* is corosync 2\.x"):
            await Quorum.initialize()
        with pytest.raises(NotSupported, match="'stats' map requires corosync 3"):
            await Cmap.initialize(map="stats")

        async with Cfg.initialize() as cfg, Votequorum.initialize() as vq:
            for call in (
                cfg.node_status_get(1),
                cfg.node_status_get_all([1]),
                cfg.trackstart(),
                cfg.trackstop(),
                cfg.reopen_log_files(),
                vq.qdevice_set_extra_info(b"x"),
                vq.qdevice_get_extra_info(1),
            ):
                with pytest.raises(NotSupported, match=r"corosync 2\.x"):
                    await call
            assert requests_received(node, 1) == [0]
            assert await cfg.local_get() == 1
            assert (await vq.getinfo()).quorate

        async with Quorum.initialize(model=0) as quorum, Cmap.initialize() as cmap:
            assert await quorum.getquorate()
            assert await cmap.get("totem.version") == 2


async def test_reload_accepts_response_format_of_corosync_2(start_daemon, shm_daemon, monkeypatch):
    """A reload response with id 15 is accepted from corosync 2, but not from corosync 3."""

    async def respond_with_id_15(*args, **kwargs):
        return struct.pack("=i4xi4xi4x", 15, 24, 1)

    async with Cfg.initialize() as cfg:
        monkeypatch.setattr(cfg.connection, "request", respond_with_id_15)
        with pytest.raises(MessageError, match=r"response\.id"):
            await cfg.reload_config()
    with start_daemon(PosingAsVersion2()).namespace():
        async with Cfg.initialize() as cfg:
            monkeypatch.setattr(cfg.connection, "request", respond_with_id_15)
            await cfg.reload_config()


async def test_version_is_read_from_connected_daemon(start_daemon, shm_daemon):
    """Another daemon at the same address is not mistaken for the connected one."""
    async with Cfg.initialize() as cfg:
        with start_daemon(PosingAsVersion2()).namespace():
            assert (await cfg.node_status_get(1)).nodeid == 1


async def test_client_accepts_an_already_connected_socket(shm_daemon):
    """A client that is given a connected socket has no address at which to check the version."""
    async with Quorum.initialize(address=shm_daemon.connect("quorum")) as quorum:
        assert await quorum.getquorate()


SMALL_SHARED_MEMORY = """
from votequorum_ipc.blocking import cluster_status
from votequorum_ipc.testing import simulated_cluster_in_thread

with simulated_cluster_in_thread(nodes=3) as cluster:
    print(cluster_status(cluster.address(1)).quorate)
"""


def test_cluster_status_works_with_small_dev_shm(host):
    """The check needs no more shared memory than `cluster_status` itself."""
    # 75 pages of 4 KiB are enough for connections to quorum and votequorum, but not for a full-size one to
    # cmap. With larger pages, every connection needs more memory.
    script = 'mount -t tmpfs -o nr_blocks=75 tmpfs /dev/shm && exec "$@"'
    done = host.run(["sh", "-c", script, "sh", sys.executable, "-c", SMALL_SHARED_MEMORY])
    assert done.stdout == "True\n", done.stderr


@pytest.fixture
def handshakes(monkeypatch):
    """The services that the library connects to."""
    services = []
    open_socket = handshake._open

    def record(service, address):
        services.append(service)
        return open_socket(service, address)

    monkeypatch.setattr(handshake, "_open", record)
    return services


async def test_cfg_client_checks_daemon_version_once(shm_daemon, handshakes):
    """Concurrent and later calls share one version check, which needs a cmap connection."""
    with assert_no_leaks():
        cfg = await Cfg.initialize()
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(cfg.node_status_get, 1)
        await cfg.ring_status_get()
        await cfg.reload_config()
        await cfg.connection.aclose()
    assert handshakes == ["cfg", "cmap"]


async def test_corosync_version_is_queried_only_once(shm_daemon, handshakes):
    async with Votequorum.initialize() as vq:
        assert handshakes == ["votequorum"]
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(error_code_of, vq.qdevice_get_extra_info(1))
    assert handshakes == ["votequorum", "cmap"]


def test_threads_share_one_version_check(shm_daemon, handshakes):
    """A thread that gives up doesn't disturb the others."""
    with blocking.Votequorum.initialize() as vq, ThreadPoolExecutor(4) as pool:
        with shm_daemon.frozen():
            calls = [pool.submit(vq.qdevice_get_extra_info, 1) for _ in range(4)]
            eventually(lambda: len(vq._lock.sleepers) == 3)  # The other thread waits for the handshake.
            with pytest.raises(Timeout):
                vq.qdevice_get_extra_info(1, timeout=0.001)
        for call in calls:
            with contextlib.suppress(InvalidParam):  # before corosync 3.2.0
                call.result()
    assert handshakes == ["votequorum", "cmap"]


def test_interrupt_after_timeout_ends_the_turn(shm_daemon, monkeypatch):
    """Otherwise, every later version check on this handle would hang."""
    end = CallOrder._end

    def interrupt_once(_order, _turn):
        monkeypatch.setattr(CallOrder, "_end", end)
        raise KeyboardInterrupt

    monkeypatch.setattr(CallOrder, "_end", interrupt_once)
    with blocking.Votequorum.initialize() as vq:
        with shm_daemon.frozen(), pytest.raises(KeyboardInterrupt):
            vq.qdevice_get_extra_info(1, timeout=0.05)
        with contextlib.suppress(InvalidParam):  # before corosync 3.2.0
            vq.qdevice_get_extra_info(1, timeout=DEADLINE)


def test_unclosed_cfg_handle_warns_once(shm_daemon):
    with pytest.warns(ResourceWarning) as warnings, assert_no_leaks():
        blocking.Cfg.initialize()
    assert ["'cfg'" in str(warning.message) for warning in warnings] == [True]


DROPS_PRIVILEGES = """
import os
from votequorum_ipc.blocking import Cfg

with Cfg.initialize() as cfg:
    os.setgroups([])
    os.setgid(54321)
    os.setuid(54321)
    print(cfg.node_status_get(1).node_id)
    cfg.reload_config()
"""


@pytest.mark.real_root
def test_version_check_works_after_dropping_privileges(shm_daemon):
    done = shm_daemon.run([sys.executable, "-c", DROPS_PRIVILEGES])
    assert (done.stdout, done.stderr) == ("1\n", "")
