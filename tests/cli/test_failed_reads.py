"""Makes each read fail in turn. No command may report a better result, and each must say what is missing.

The oracle is the result of the same command on the same cluster, with complete data.
"""

from __future__ import annotations

import contextlib
import errno
import json
import re
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any
from unittest import mock

import pytest
import trio
from click.testing import CliRunner
from prometheus_client import generate_latest

from harness.waiting import DEADLINE
from tests.cli.exporter.scraping import Scrape, parsed, value
from votequorum_ipc import Cfg, Cmap, watch_quorum, wire
from votequorum_ipc.cli.app import app
from votequorum_ipc.cli.exporter.collector import CorosyncCollector
from votequorum_ipc.cli.health import HealthState, judged
from votequorum_ipc.daemon.connection import ServerConnection
from votequorum_ipc.daemon.service import Service, status
from votequorum_ipc.errors import CsError, CsErrorCode, InvalidParam, NotSupported
from votequorum_ipc.ipc import sibling
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster
from votequorum_ipc.types import TieBreaker
from votequorum_ipc.wire import message_id

from .command import Result, run_cli


@dataclass(frozen=True)
class Fault:
    """A failure of one service: of the requests that contain `pattern`, or of every connection attempt."""

    service: str
    pattern: bytes | None
    unread: str
    source: str


FAULTS = {
    "node list": Fault("cmap", b"nodelist.", "cannot read the node list", "cmap"),
    "configuration": Fault("cmap", b"quorum.provider", "cannot read the node list", "cmap"),
    "statistics": Fault("cmap", b"stats.", "cannot read the statistics", "stats"),
    "links": Fault("cfg", b"", "cannot read the links", "cfg"),
    # The quorum client reads corosync's version from cmap, so this fails the whole query.
    "cmap refuses": Fault("cmap", None, "cmap', because /dev/shm has no space", "cmap"),
    "cfg refuses": Fault("cfg", None, "cannot read the links", "cfg"),
}


@contextlib.contextmanager
def failing(cluster: SimulatedCluster, fault: Fault) -> Iterator[None]:
    """Inject a fault on the server's side, so that the client's code runs unchanged."""
    service, listener = next(pair for pair in cluster._served[1].items() if pair[0].name == fault.service)

    def process(client: ServerConnection, message: bytes) -> None:
        assert fault.pattern is not None
        if fault.pattern in message:
            client.respond(status(response_layout(service, message), CsErrorCode.LIBRARY))
        else:
            type(service).process(service, client, message)

    if fault.pattern is None:
        patch: Any = mock.patch.object(listener, "refusal", errno.ENOSPC)
    else:
        patch = mock.patch.object(service, "process", process)
    with patch:
        yield


def response_layout(service: Service, request: bytes) -> Any:
    name = service.routes[message_id(request)].layout.name
    return getattr(getattr(wire, service.name), f"{name.upper().replace(' REQUEST', '')}_RESPONSE")


SITUATIONS: dict[str, tuple[dict[str, Any], Callable[[SimulatedCluster], None]]] = {
    "healthy": ({"nodes": 3}, lambda cluster: None),
    "node down": ({"nodes": 3}, lambda cluster: cluster.kill(3)),
    "no quorum": ({"nodes": 3}, lambda cluster: cluster.kill(2, 3)),
    "two_node alone": ({"nodes": 2, "two_node": True}, lambda cluster: cluster.kill(2)),
    "tie breaker": ({"nodes": 4, "auto_tie_breaker": TieBreaker.LOWEST}, lambda cluster: cluster.kill(3, 4)),
    "small MTU": ({"nodes": 3}, lambda cluster: cluster.link(1, 2, mtu=300)),
    "slow link": ({"nodes": 3}, lambda cluster: cluster.link(1, 2, latency=0.2)),
}

all_situations = pytest.mark.parametrize(
    "situation",
    [pytest.param(name, marks=() if name == "node down" else pytest.mark.thorough) for name in SITUATIONS],
)


@contextlib.asynccontextmanager
async def cluster_in(situation: str) -> AsyncIterator[SimulatedCluster]:
    options, change = SITUATIONS[situation]
    async with simulated_cluster(**options) as cluster:
        change(cluster)
        yield cluster


async def run(cluster: SimulatedCluster, *arguments: str) -> Result:
    return await trio.to_thread.run_sync(partial(run_cli, *arguments, "--address", cluster.address(1)))


async def scrape(observer: Observer) -> Scrape:
    overview = await observer.read()
    return parsed(generate_latest(CorosyncCollector(lambda: overview)).decode())


NO_DEFAULTS = "-w margin= -w missing= -w links_down= -w configuration="
COMMANDS = {
    # Each command, and its exit status for "unknown".
    "status": 1,
    "status --json": 1,
    "links": 1,
    "health": 3,
    "health -c margin=1:": 3,
    "health -c missing=0": 3,
    "health -c links_down=0 -c latency=50": 3,
    f"health {NO_DEFAULTS}": 3,
}


@pytest.mark.extended
@pytest.mark.slow
@all_situations
@pytest.mark.parametrize(("command", "unknown"), COMMANDS.items())
async def test_result_is_the_same_or_unknown(situation: str, command: str, unknown: int) -> None:
    async with cluster_in(situation) as cluster:
        complete = await run(cluster, *command.split())
        assert "cannot read" not in complete.stdout + complete.stderr
        for name, fault in FAULTS.items():
            with failing(cluster, fault):
                result = await run(cluster, *command.split())
            assert result.returncode in (complete.returncode, unknown), (name, result)
            assert fault.unread in result.stdout + result.stderr, (name, result)


@pytest.mark.slow
@all_situations
async def test_check_names_unread_data(situation: str) -> None:
    command = ["check", "--running", "--faults", "1", "--json"]
    async with cluster_in(situation) as cluster:
        complete = await run(cluster, *command)
        assert complete.returncode != 1, complete
        assert "cannot read" not in complete.stdout
        for name, fault in FAULTS.items():
            with failing(cluster, fault):
                result = await run(cluster, *command)
            if fault.source == "cmap":
                assert result.returncode == 1, name
                assert "cannot read the configuration" in result.stderr, name
            else:
                assert result.returncode == complete.returncode, name
                assert (fault.unread in result.stdout) == (fault.source == "stats"), name


META_METRICS = (
    "scrape_success",
    "service_up",
    "scrape_errors_total",
    "duration_seconds",
    "asked_timestamp_seconds",
)


@pytest.mark.extended
@pytest.mark.parametrize("situation", SITUATIONS)
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
async def test_samples_are_the_same_or_absent(situation: str, fault: Fault) -> None:
    async with cluster_in(situation) as cluster:
        async with Observer(cluster.address(1), seconds=DEADLINE) as observer:
            complete = await scrape(observer)
        with failing(cluster, fault):
            async with Observer(cluster.address(1), seconds=DEADLINE) as observer:
                incomplete = await scrape(observer)
    assert value(complete, "service_up", service=fault.source) == 1
    assert value(incomplete, "service_up", service=fault.source) == 0
    for (name, labels), sample in incomplete.items():
        # Without the node list, members have no names, so their series differ.
        if not name.endswith(META_METRICS) and ("node", "") not in labels:
            assert sample == complete[name, labels], name
    if fault.source == "cmap":
        assert value(incomplete, "configuration_warning", warning="unlisted_member") is None


@pytest.mark.parametrize("situation", ["node down", "tie breaker"])
async def test_exporter_recovers_the_node_list(situation: str) -> None:
    """With a tie breaker, the margin depends on cmap too."""
    async with cluster_in(situation) as cluster:
        async with Observer(cluster.address(1), seconds=DEADLINE) as observer:
            complete = await observer.read()
        async with Observer(cluster.address(1), seconds=DEADLINE) as observer:
            with failing(cluster, FAULTS["configuration"]), failing(cluster, FAULTS["links"]):
                assert "cmap" in (await observer.read()).errors
            while (overview := await observer.read()).errors:
                await observer.watcher.services.backoff.wait()
    assert (overview.status, overview.links) == (complete.status, complete.links)


async def test_watcher_recovers_the_configuration() -> None:
    """Until it has read cmap, a watcher judges the token's age by the default timeout."""
    async with (
        simulated_cluster(nodes=2, token=10_000) as cluster,
        watch_quorum(cluster.address(1)) as watcher,
    ):
        with failing(cluster, FAULTS["node list"]):
            view = await watcher.current()
        assert (view.quorate, view.configured) == (True, ())
        with trio.fail_after(DEADLINE):
            async for view in watcher:
                if view.configured:
                    break
        assert [member.name for member in view.members] == ["node1", "node2"]
        assert watcher.failover.token == 10


async def test_margin_is_critical_without_node_list() -> None:
    """votequorum alone shows that the next failure would cost quorum."""
    async with cluster_in("node down") as cluster:
        with failing(cluster, FAULTS["node list"]):
            result = await run(cluster, "health", "-c", "margin=1:", "--json")
    figures = json.loads(result.stdout)["figures"]
    assert (result.returncode, figures["margin"], figures["missing"]) == (2, 0, None)


@pytest.mark.parametrize(("down", "exit_status"), [((), 0), ((3,), 1)])
async def test_health_of_cluster_without_node_list(down: tuple[int, ...], exit_status: int) -> None:
    """corosync 2 needs no node list. That is not a failed read."""
    async with simulated_cluster(nodes=3) as cluster:
        cluster.kill(*down)
        async with Cmap.initialize(address=sibling(cluster.address(1), "cmap")) as cmap:
            keys = await cmap.keys("nodelist.")
        for key in keys:
            cluster._node(1).icmap.put(key, None)
        result = await run(cluster, "health")
    assert result.returncode == exit_status, result
    assert "cannot read" not in result.stdout


@pytest.mark.parametrize("error", [NotSupported, InvalidParam])
async def test_unsupported_links_are_no_failure(error: type[CsError]) -> None:
    """Asked for the links, corosync 2.4.6 causes `NotSupported`, and 3.0.4 `InvalidParam`."""
    too_old = mock.patch.object(Cfg, "node_status_get_all", side_effect=error("requires corosync 3.1.1"))
    async with cluster_in("node down") as cluster, Observer(cluster.address(1), seconds=DEADLINE) as observer:
        with too_old:
            overview = await observer.read()
    metrics = parsed(generate_latest(CorosyncCollector(lambda: overview)).decode())
    assert value(metrics, "service_up", service="cfg") == 1
    assert value(metrics, "ring_errors") is None
    assert judged(overview, {"missing": "0"}, {"links_down": "0"}).state is HealthState.WARNING


async def test_health_is_unknown_if_lost_token_is_hidden() -> None:
    async with simulated_cluster(nodes=3) as cluster:
        cluster.set_statistic(1, "stats.srp.time_since_token_last_received", 9000)
        with failing(cluster, FAULTS["statistics"]):
            assert (await run(cluster, "health")).returncode == 3


async def test_timeout_message_has_applied_limit(autojump_clock: trio.abc.Clock) -> None:
    autojump_clock.autojump_threshold = 0.2
    async with simulated_cluster(nodes=3) as cluster, Observer(cluster.address(1), seconds=0.1) as observer:
        await observer.read()
        cluster.pause(1)
        overview = await observer.read()
    assert f"within {overview.seconds['cfg']:.3g} s" in str(overview.errors["cfg"])


@pytest.mark.parametrize("command", ["status --timeout 0.1", "check --running"])
async def test_timeout_option_is_suggested_if_it_exists(command: str) -> None:
    async with simulated_cluster(nodes=1) as cluster:
        cluster.pause(1)
        arguments = [*command.split(), "--address", cluster.address(1)]
        with mock.patch("votequorum_ipc.cli.check.inputs.DEFAULT_TIMEOUT", 0.1):
            result = await trio.to_thread.run_sync(CliRunner().invoke, app, arguments)
    assert "did not respond within 0.1 s" in result.output
    assert ("increase --timeout" in result.output) == ("--timeout" in command)


@pytest.mark.parametrize("command", ["status", "health", "links"])
async def test_message_names_whole_timeout(command: str) -> None:
    async with simulated_cluster(nodes=1) as cluster:
        cluster.pause(1)
        result = await run(cluster, command, "--timeout", "0.2")
    assert re.findall(r"within (\S+) s", result.stdout + result.stderr) == ["0.2"]


async def test_unread_config_version_is_unknown() -> None:
    fault = Fault("cmap", b"runtime.members.", "cannot read the members' config_version", "cmap")
    async with cluster_in("healthy") as cluster, Observer(cluster.address(1), seconds=DEADLINE) as observer:
        with failing(cluster, fault):
            result = await run(cluster, "health")
            metrics = await scrape(observer)
    assert result.returncode == 3
    assert fault.unread in result.stdout
    assert value(metrics, "configuration_warning", warning="config_version_differs") is None
    assert value(metrics, "configuration_warning", warning="reload_refused") is None
    assert value(metrics, "service_up", service=fault.source) == 0
