"""Tests for the warning about a refused reload, in `health` and in the exporter's metrics."""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio
from prometheus_client import generate_latest

from harness.config import Config, Node
from harness.waiting import DEADLINE
from tests.cli.exporter.scraping import parsed, value
from tests.conftest import StartDaemon
from votequorum_ipc import Cfg
from votequorum_ipc.cli.exporter.collector import CorosyncCollector
from votequorum_ipc.cli.health import HealthState
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.testing import simulated_cluster

from .command import run_cli, votequorum_ipc

WARNING = "corosync refused the last reload"
HEALTH = ("health", "--timeout", str(DEADLINE))


async def metric(address: str | None = None) -> float | None:
    async with Observer(address, seconds=DEADLINE) as observer:
        overview = await observer.read()
    scrape = parsed(generate_latest(CorosyncCollector(lambda: overview)).decode())
    return value(scrape, "configuration_warning", warning="reload_refused")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("valid", "invalid"),
    [
        pytest.param("127.0.0.1", "127.0.0.2", id="changed_address"),
        pytest.param("logging {", "logging", id="missing_brace"),
        pytest.param("totem {", "totem {\ntoken: 5s", id="invalid_number"),
    ],
)
def test_warning_follows_real_reloads(start_daemon: StartDaemon, valid: str, invalid: str) -> None:
    """corosync refuses to change the address of a knet link, and can't parse the other two files."""
    daemon = start_daemon(Config(nodes=(Node(1, "127.0.0.1"),), knet=True))
    file = daemon.directory / "corosync.conf"
    original = file.read_text()

    def reported() -> tuple[int, bool, float | None]:
        health = votequorum_ipc(daemon, *HEALTH, "--warning", "margin=")
        with daemon.namespace():
            return health.returncode, WARNING in health.stdout, trio.run(metric)

    assert reported() == (HealthState.OK, False, 0)

    file.write_text(original.replace(valid, invalid))
    daemon.run(["corosync-cfgtool", "-R"])
    assert reported() == (HealthState.WARNING, True, 1)

    file.write_text(original)
    assert reported() == (HealthState.WARNING, True, 1)

    daemon.run(["corosync-cfgtool", "-R"], check=True)
    assert reported() == (HealthState.OK, False, 0)


@pytest.mark.slow
def test_no_warning_during_real_reloads(start_daemon: StartDaemon) -> None:
    """A successful reload sets the same flag as a syntax error, but clears it before a client can read it."""
    daemon = start_daemon(Config(nodes=(Node(1, "127.0.0.1"),), knet=True))

    async def observe_reloads() -> None:
        async with Cfg.initialize() as cfg, Observer(seconds=DEADLINE) as observer:

            async def keep_reloading(done: trio.Event) -> None:
                # The node list can only be read between two reloads, so an endless series could starve it.
                for _ in range(20):
                    await cfg.reload_config()
                    if done.is_set():
                        return

            for _ in range(20):
                async with trio.open_nursery() as nursery:
                    done = trio.Event()
                    nursery.start_soon(keep_reloading, done)
                    overview = await observer.read()
                    done.set()
                assert overview.reload_refused is False

    with daemon.namespace():
        trio.run(observe_reloads)


async def test_warning_follows_simulated_reloads() -> None:
    async with simulated_cluster(nodes=3) as cluster:
        address = cluster.address(2)
        original = cluster.config

        async def reported() -> tuple[int, bool, float | None]:
            health = await trio.to_thread.run_sync(run_cli, *HEALTH, "--address", address)
            return health.returncode, WARNING in health.stdout, await metric(address)

        assert await reported() == (HealthState.OK, False, 0)

        with pytest.raises(ValueError, match="expected_votes"):
            cluster.reload(replace(original, expected_votes=-1))
        assert await reported() == (HealthState.WARNING, True, 1)

        cluster.reload(original)
        assert await reported() == (HealthState.OK, False, 0)
