"""`python -m tools.monitoring.document`: regenerate the table in docs/reference/metrics.md."""

from __future__ import annotations

import re
from typing import Final

from harness.host import ROOT
from votequorum_ipc.cli.exporter.metrics import METRICS, Metric

DOCUMENT: Final = ROOT / "docs" / "reference" / "metrics.md"
ALERTS: Final = (ROOT / "contrib" / "monitoring" / "alerts.yml").read_text(encoding="utf-8")
_TABLE: Final = re.compile(r"(<!-- metrics -->\n)(.*?)(<!-- /metrics -->)", re.DOTALL)
_ALERT: Final = re.compile(r"- alert: (\w+)\n(?: +#.*\n)* +expr: (?:\|)?(.*(?:\n {10}.*)*)")
"""Matches an alert's name and its expression, which is one line or an indented block."""

NAME: Final = re.compile(r"\bha_cluster_\w+")
"""Matches a metric name in a PromQL expression."""


def expressions() -> dict[str, str]:
    """Return the expression of each alert."""
    return dict(_ALERT.findall(ALERTS))


def alerts() -> dict[str, set[str]]:
    """Return the metrics that each alert uses."""
    return {name: set(NAME.findall(expression)) for name, expression in expressions().items()}


def table() -> str:
    """Return the Markdown table of all metrics."""
    lines = ["| metric | type | labels | meaning | alerts |", "|---|---|---|---|---|"]
    lines += [_row(metric) for metric in METRICS]
    return "\n".join(lines) + "\n"


def _row(metric: Metric) -> str:
    labels = ", ".join(f"`{label}`" for label in metric.labels)
    used = ", ".join(name for name, metrics in alerts().items() if metric.name in metrics)
    return f"| `{metric.name}` | {metric.kind} | {labels} | {metric.help} | {used} |"


def document() -> str:
    """Return the page with its table regenerated."""
    text = DOCUMENT.read_text(encoding="utf-8")
    return _TABLE.sub(lambda found: f"{found[1]}{table()}{found[3]}", text, count=1)


if __name__ == "__main__":
    DOCUMENT.write_text(document(), encoding="utf-8")
