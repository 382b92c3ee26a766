"""Shared by the tests that run promtool or Prometheus on the files in contrib/monitoring."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import pytest
from prometheus_client import Metric

from harness.host import ROOT
from tools.monitoring.document import alerts
from votequorum_ipc.cli.exporter.collector import CorosyncCollector
from votequorum_ipc.node.overview import Overview

DIRECTORY = ROOT / "contrib" / "monitoring"
DASHBOARD = json.loads((DIRECTORY / "dashboard.json").read_text())

needs_prometheus = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="Debian's package prometheus is not installed"
)


def firing_alerts(overviews: Mapping[int, Overview], directory: Path) -> set[str]:
    """Like `alerts_for_scrapes`, with the metrics that the exporter derives from each node's overview."""
    return alerts_for_scrapes({node: _scrape(overview) for node, overview in overviews.items()}, directory)


def alerts_for_scrapes(scrapes: Mapping[int, Iterable[Metric]], directory: Path) -> set[str]:
    """Return the names of the alerts that fire if each node's metrics stay the same for an hour."""
    series = [line for node, scrape in scrapes.items() for line in _series(f"node{node}", scrape)]
    # We tell promtool to expect no alerts, so it lists those that fire as failures.
    rules = [{"eval_time": f"{minutes}m", "alertname": name} for minutes in (12, 60) for name in alerts()]
    tests = [{"interval": "1m", "input_series": series, "alert_rule_test": rules}]
    file = directory / "alerts_test.yml"
    file.write_text(json.dumps({"rule_files": [str(DIRECTORY / "alerts.yml")], "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)
    output = done.stdout + done.stderr
    firing = set(re.findall(r"alertname: ?(\w+), time", output))
    assert bool(firing) == bool(done.returncode), output
    return firing


def _scrape(overview: Overview) -> Iterable[Metric]:
    return CorosyncCollector(lambda: overview).collect()


def _series(instance: str, scrape: Iterable[Metric]) -> Iterator[dict[str, str]]:
    for family in scrape:
        for sample in family.samples:
            labels = {**sample.labels, "job": "c", "instance": instance}
            inside = ",".join(f"{key}={json.dumps(value)}" for key, value in labels.items())
            yield {"series": f"{sample.name}{{{inside}}}", "values": f"{float(sample.value)}x60"}
