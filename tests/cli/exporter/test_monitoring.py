"""Tests for the alert rules and the dashboard, using promtool and a real Prometheus server."""

from __future__ import annotations

import contextlib
import json
import re
import socket
import subprocess
import urllib.parse
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import pytest
import trio

from harness.waiting import DEADLINE, eventually
from tests.cli.exporter.prometheus import DASHBOARD
from tools.monitoring import day
from tools.monitoring.document import ALERTS, DOCUMENT, NAME, alerts, document
from tools.monitoring.replay import Prometheus
from votequorum_ipc.cli.exporter.metrics import METRICS
from votequorum_ipc.cli.health import FIGURES, judged
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.testing import DeviceConfig, SimulatedCluster, simulated_cluster

from .prometheus import DIRECTORY, firing_alerts, needs_prometheus
from .scraping import exporter

EXPRESSIONS = [target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]]


def test_metrics_table_is_up_to_date() -> None:
    assert DOCUMENT.read_text() == document(), "outdated; run python -m tools.monitoring.document"


def test_alerts_and_dashboard_use_known_metrics() -> None:
    known = {metric.name for metric in METRICS}
    assert alerts()
    assert ALERTS.count("- alert:") == len(alerts())
    used = {name for names in alerts().values() for name in names}
    used |= {name for expression in EXPRESSIONS for name in NAME.findall(expression)}
    assert used <= known


@pytest.mark.extended
@needs_prometheus
@pytest.mark.parametrize(("what", "file"), [("check", "alerts.yml"), ("test", "alerts_test.yml")])
def test_promtool_accepts_alert_rules(what: str, file: str) -> None:
    done = subprocess.run(
        ["promtool", what, "rules", str(DIRECTORY / file)], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_all_alerts_have_unit_tests() -> None:
    tested = (DIRECTORY / "alerts_test.yml").read_text()
    assert [name for name in alerts() if f"alertname: {name}" not in tested] == []


@pytest.mark.extended
@needs_prometheus
@pytest.mark.parametrize(
    ("votes", "device_votes", "is_split", "is_zero"),
    [
        pytest.param([True], 1, False, True, id="one node needs the device"),
        pytest.param([True, True], 2, False, True, id="two nodes need the device"),
        pytest.param([True, True], 1, False, False, id="healthy"),
        pytest.param([True, False], 1, True, True, id="a split is no standby"),
    ],
)
async def test_margin_alert_agrees_with_health(
    votes: list[bool], device_votes: int, is_split: bool, is_zero: bool, tmp_path: Path
) -> None:
    overviews = {}
    async with simulated_cluster(nodes=len(votes), device=DeviceConfig(votes=device_votes)) as cluster:
        if is_split:
            cluster.partition({1}, {2})
        for node, vote in enumerate(votes, 1):
            cluster.qdevice(node, vote)
        for node in cluster.config.nodeids:
            async with Observer(cluster.address(node), seconds=DEADLINE) as observer:
                overviews[node] = await observer.read()
    assert (judged(overviews[1], FIGURES, {}).figures["margin"] == 0) == is_zero
    assert ("QuorumMarginZero" in firing_alerts(overviews, tmp_path)) == is_zero


class LivePrometheus(Prometheus):
    """A Prometheus that is scraping, so that its results change."""

    def wait_for(self, expression: str, value: str) -> None:
        """Block until an expression has this value."""

        def found() -> bool:
            with contextlib.suppress(OSError):
                return [series["value"][1] for series in self.query(expression)] == [value]
            return False

        eventually(found, otherwise=lambda: f"{expression} is {value}, not {self.query(expression)}")

    def wait_for_none(self, expression: str) -> None:
        """Block until an expression has no series."""
        eventually(lambda: not self.query(expression), otherwise=lambda: f"no {expression}")


@contextlib.contextmanager
def prometheus(
    directory: Path, *targets: str, prefix: Sequence[str] = (), seconds: int = 1
) -> Iterator[LivePrometheus]:
    """Run a Prometheus server that scrapes `targets` for the duration of a `with` block.

    `seconds` is the scrape and rule evaluation interval. `prefix` is prepended to the server's command line.
    """
    with socket.create_server(("127.0.0.1", 0)) as free:
        port: int = free.getsockname()[1]
    config = {
        "global": {"scrape_interval": f"{seconds}s", "evaluation_interval": f"{seconds}s"},
        "rule_files": [str(DIRECTORY / "alerts.yml")],
        "scrape_configs": [{"job_name": "c", "static_configs": [{"targets": targets}]}],
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))  # JSON is YAML
    argv = [
        *prefix,
        "prometheus",
        f"--config.file={directory / 'prometheus.yml'}",
        f"--storage.tsdb.path={directory / 'data'}",
        f"--web.listen-address=127.0.0.1:{port}",
        "--log.level=error",
    ]
    with subprocess.Popen(argv) as process:
        try:
            yield LivePrometheus(port)
        finally:
            process.terminate()


def _run_outage_scenario(cluster: SimulatedCluster, directory: Path) -> dict[str, bool]:
    """Take the cluster through a loss of quorum, a corosync outage and a recovery.

    Return whether each dashboard expression produced any series.
    """
    quorate = "ha_cluster_corosync_quorate"
    known = "ha_cluster_scrape_success"
    with exporter("--address", cluster.address(1)) as url:
        target = urllib.parse.urlsplit(url).netloc
        with prometheus(directory, target) as server:
            server.wait_for(quorate, "1")
            trio.from_thread.run_sync(cluster.kill, 2, 3)
            server.wait_for(quorate, "0")
            server.wait_for('count(ALERTS{alertname="QuorumLost"})', "1")
            trio.from_thread.run_sync(cluster.kill, 1)
            server.wait_for_none(quorate)
            server.wait_for(known, "0")
            server.wait_for('count(ALERTS{alertname="QuorumUnknown"})', "1")
            trio.from_thread.run_sync(cluster.up, 1, 2, 3)
            server.wait_for(quorate, "1")
            trio.from_thread.run_sync(cluster.set_statistic, 1, "stats.knet.node2.link0.latency_ave", 209)
            server.wait_for('ha_cluster_corosync_link_latency_seconds{node="node2"}', "0.000209")
            trio.from_thread.run_sync(cluster.set_statistic, 1, "stats.srp.operational_token_lost", 2)
            server.wait_for('ha_cluster_corosync_token_losses_total{state="operational"}', "2")
            for name in ("tx_ping_packets", "rx_pong_packets"):
                trio.from_thread.run_sync(cluster.set_statistic, 1, f"stats.knet.node2.link0.{name}", 40)
            return {
                expression: bool(
                    server.query(expression.replace("$job", ".*").replace("$__rate_interval", "1m"))
                )
                for expression in EXPRESSIONS
            }


@pytest.mark.extended
async def test_dashboard_sample_data_has_outages(monkeypatch: pytest.MonkeyPatch) -> None:
    """The data for the dashboard screenshot includes a loss of quorum and a corosync outage."""
    monkeypatch.setattr(day, "STEP", 3600)
    monkeypatch.setattr(day, "STEPS", 24)
    text = await day.sample_metrics()
    quorate = re.findall(r'^ha_cluster_corosync_quorate{.*instance="alpha"} (\S+) (\d+)$', text, re.M)
    hours = {(int(at) - day.BEGIN) / 3600: float(value) for value, at in quorate}
    assert {hour for hour, value in hours.items() if not value} == {18}
    # There is no sample while corosync is down.
    assert {*range(24)} - {*hours} == {21}


@pytest.mark.extended
@needs_prometheus
async def test_every_dashboard_query_returns_data(tmp_path: Path) -> None:
    """Every dashboard expression must return data after a quorum loss, an outage and a recovery."""
    device = DeviceConfig(votes=1)
    async with simulated_cluster(nodes=3, device=device, expected_votes=4) as cluster:
        has_series = await trio.to_thread.run_sync(partial(_run_outage_scenario, cluster, tmp_path))
    assert [expression for expression, found in has_series.items() if not found] == []
