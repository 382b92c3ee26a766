"""Checks what each panel shows, by querying a real Prometheus in the way that Grafana does.

Grafana sends a range query unless a target sets only `instant`, and a stat panel shows the last value of each
series. Other panels leave a gap for each missing step, unless `spanNulls` is set.

Sources: Grafana's pkg/promlib/querydata, TimelineChart/utils.ts and nullInsertThreshold.ts.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import trio
from prometheus_client.samples import Sample

from harness.waiting import DEADLINE
from tests.cli.exporter.prometheus import DASHBOARD
from tools.monitoring.replay import Prometheus, prometheus_with
from votequorum_ipc.cli.exporter.collector import CorosyncCollector
from votequorum_ipc.node.overview import Observer
from votequorum_ipc.testing import DeviceConfig, SimulatedCluster, simulated_cluster

from .prometheus import needs_prometheus

pytestmark = [pytest.mark.extended, needs_prometheus]

STATS = [panel for panel in DASHBOARD["panels"] if panel["type"] == "stat"]
GRAPHS = [panel for panel in DASHBOARD["panels"] if panel["type"] != "stat"]

MINUTE = 60
HOUR = 60 * MINUTE
DAY = 24 * HOUR
NOW = 20_000 * DAY + HOUR
START = NOW - 6 * HOUR
JOB = "node (eu.1)"


@dataclass(frozen=True)
class Target:
    """A target whose exporter reported `state` for ten minutes, until `age` seconds ago."""

    instance: str
    state: str = "quorate"
    age: int = 0
    job: str = JOB
    up: int | None = 1
    """The current value of `up`, or None if the target has been removed."""
    has_textfile: bool = False
    clock_offset: int = 0


TARGETS = [
    Target("healthy"),
    Target("healthy", "isolated", job="other"),
    Target("isolated", "isolated"),
    Target("no-device", "no device"),
    Target("stopped", "stopped"),
    Target("slow-textfile", age=4 * MINUTE, has_textfile=True),
    Target("stale-textfile", age=10 * MINUTE, has_textfile=True),
    Target("stale-isolated", "isolated", age=10 * MINUTE, has_textfile=True),
    Target("clock-ahead", age=10 * MINUTE, has_textfile=True, clock_offset=HOUR),
    Target("deleted-textfile", age=10 * MINUTE),
    Target("unreachable", age=10 * MINUTE, up=0),
    Target("undiscovered", age=10 * MINUTE, up=None),
    Target("long-dead", age=29 * DAY, up=0),
    Target("dead-cluster", age=2 * DAY, up=0, job="dead"),
    Target("retired", age=2 * DAY, up=None),
    Target("web", "foreign"),
    Target("dead-web", "foreign", up=0),
    Target("database", "foreign", up=0, job="database"),
]


async def _scrape(cluster: SimulatedCluster) -> list[Sample]:
    async with Observer(cluster.address(1), seconds=DEADLINE) as observer:
        overview = await observer.read()
    return [sample for family in CorosyncCollector(lambda: overview).collect() for sample in family.samples]


async def _states() -> dict[str, list[Sample]]:
    states: dict[str, list[Sample]] = {"foreign": []}
    async with simulated_cluster(2, device=DeviceConfig(votes=1)) as cluster:
        cluster.qdevice(1, True)
        cluster.qdevice(2, True)
        cluster.set_statistic(1, "stats.knet.node2.link0.latency_ave", 209)
        states["quorate"] = await _scrape(cluster)
    async with simulated_cluster(2) as cluster:
        states["no device"] = await _scrape(cluster)
        cluster.kill(2)
        states["isolated"] = await _scrape(cluster)
        cluster.kill(1)
        states["stopped"] = await _scrape(cluster)
    return states


def _line(target: Target, sample: Sample, time: int) -> str:
    labels = {**sample.labels, "job": target.job, "instance": target.instance, "site": "a"}
    inside = ",".join(f'{key}="{value}"' for key, value in labels.items())
    value = sample.value
    if sample.name == "ha_cluster_corosync_asked_timestamp_seconds":
        value = min(time, NOW - target.age) + target.clock_offset
    return f"{sample.name}{{{inside}}} {float(value)} {time}\n"


def _history(target: Target, samples: list[Sample]) -> Iterator[str]:
    last_report = NOW - target.age
    last_scrape = NOW if target.has_textfile else last_report
    for sample in samples:
        for time in range(last_report - 10 * MINUTE, last_scrape + 1, MINUTE):
            yield _line(target, sample, time)
    if target.up is not None:
        yield _line(target, Sample("up", {}, target.up), NOW)


@pytest.fixture(scope="module")
def server() -> Iterator[Prometheus]:
    states = trio.run(_states)
    lines = [line for target in TARGETS for line in _history(target, states[target.state])]
    with prometheus_with("".join(lines) + "# EOF\n") as running:
        yield running


def _selected(job: str) -> str:
    """Return the value of `$job`, which is a regular expression inside a string literal."""
    return re.sub(r"[().]", r"\\\\\g<0>", job)


def _rate_interval(target: Any) -> str:
    """Return `$__rate_interval`. Grafana assumes a scrape every 15 s, unless the target has an interval."""
    scrape_interval = {None: 15, "1m": MINUTE}[target.get("interval")]
    step = max(scrape_interval, 30)  # For six hours, in a panel of a usual width.
    return f"{max(step + scrape_interval, 4 * scrape_interval)}s"


def _expression(target: Any, jobs: str) -> str:
    return target["expr"].replace("$job", jobs).replace("$__rate_interval", _rate_interval(target))


def _query(server: Prometheus, target: Any, jobs: str) -> list[tuple[str, list[Any]]]:
    """Return the instance and the points of each series."""
    expression = _expression(target, jobs)
    if target.get("instant") and not target.get("range"):
        return [(each["metric"]["instance"], [each["value"]]) for each in server.query(expression, NOW)]
    series = server.query_range(expression, START, NOW, MINUTE)
    return [(each["metric"]["instance"], each["values"]) for each in series]


def _tiles(server: Prometheus, instance: str, jobs: str) -> list[str]:
    """Return the texts that the stat panels show for an instance."""
    tiles = []
    for panel in STATS:
        texts = {}
        for mapping in panel["fieldConfig"]["defaults"].get("mappings", []):
            texts |= {value: option["text"] for value, option in mapping["options"].items()}
        [target] = panel["targets"]
        for name, points in _query(server, target, jobs):
            if name == instance:
                _, value = points[-1]
                tiles.append(texts.get(value, value))
    return tiles


HEALTHY = ["yes", "yes", "1", "yes", "0"]
ISOLATED = ["no", "yes", "no quorum", "no device", "0"]
UNKNOWN = ["unknown"] * len(STATS)


def test_stat_panels(server: Prometheus) -> None:
    shown = {target.instance: _tiles(server, target.instance, _selected(JOB)) for target in TARGETS}
    assert {instance: tiles for instance, tiles in shown.items() if tiles} == {
        "healthy": HEALTHY,
        "isolated": ISOLATED,
        "no-device": ["yes", "yes", "0", "no device", "0"],
        "stopped": ["unknown", "no", "unknown", "unknown", "unknown"],
        "slow-textfile": HEALTHY,
        "stale-textfile": UNKNOWN,
        "stale-isolated": UNKNOWN,
        "clock-ahead": UNKNOWN,
        "deleted-textfile": UNKNOWN,
        "unreachable": UNKNOWN,
        "undiscovered": UNKNOWN,
        "long-dead": UNKNOWN,
    }


def test_all_clusters(server: Prometheus) -> None:
    """Without `allValue`, "All" only stands for the jobs that have data in the time range."""
    [variable] = [each for each in DASHBOARD["templating"]["list"] if each["name"] == "job"]
    jobs = variable["allValue"]
    assert _tiles(server, "dead-cluster", jobs) == UNKNOWN
    assert _tiles(server, "database", jobs) == []
    assert sorted(_tiles(server, "healthy", jobs)) == sorted(HEALTHY + ISOLATED)


def test_stale_data_leaves_gap(server: Prometheus) -> None:
    for panel in GRAPHS:
        assert not panel["fieldConfig"]["defaults"].get("custom", {}).get("spanNulls")
        for target in panel["targets"]:
            ends = {name: points[-1][0] for name, points in _query(server, target, _selected(JOB))}
            assert ends["healthy"] == NOW, panel["title"]
            assert ends["stale-textfile"] == NOW - 5 * MINUTE, panel["title"]
            assert ends["unreachable"] <= NOW - 5 * MINUTE, panel["title"]


def test_graphs_with_default_scrape_interval(server: Prometheus) -> None:
    """Prometheus scrapes once a minute, and a query rarely falls on the time of a scrape."""
    for panel in GRAPHS:
        for target in panel["targets"]:
            series = server.query(_expression(target, _selected(JOB)), NOW - MINUTE // 2)
            assert "healthy" in [each["metric"]["instance"] for each in series], panel["title"]


def test_timelines_use_mapped_colors() -> None:
    """A timeline that is colored by thresholds ignores its mappings, and merges "no" with "yes"."""
    for panel in GRAPHS:
        if panel["type"] == "state-timeline":
            assert panel["fieldConfig"]["defaults"]["color"]["mode"] == "fixed"
