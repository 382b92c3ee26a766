"""`python -m tools.monitoring.pictures`: draw the simulated day that docs/operations/monitoring.md shows.

`day` generates the samples. A real Prometheus evaluates the dashboard's and the alerts'
expressions over them, and matplotlib (from the `bench` extra) draws each panel in Grafana's layout.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from harness.host import ROOT
from tools.monitoring import day

from .document import expressions
from .replay import Prometheus, prometheus_with

PICTURE: Final = ROOT / "docs" / "operations" / "monitoring-day.svg"
DASHBOARD: Final = json.loads((ROOT / "contrib" / "monitoring" / "dashboard.json").read_text())

_GOOD, _BAD, _INK, _LINE = "#1a7f37", "#cf222e", "#24292f", "#d0d7de"
_STYLE: Final[Any] = {
    "font.size": 8,
    "text.color": _INK,
    "axes.edgecolor": _LINE,
    "axes.titlesize": 9,
    "xtick.color": _INK,
    "ytick.color": _INK,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "svg.hashsalt": "votequorum_ipc",
    "svg.fonttype": "none",
}

Series = Sequence[tuple[str, Mapping[float, float]]]
"""Labeled time series, each mapping hours since midnight to values."""
Query = Callable[[str], list[Any]]


def _query_day(server: Prometheus, expression: str) -> list[Any]:
    end = day.BEGIN + (day.STEPS - 1) * day.STEP
    return server.query_range(expression, day.BEGIN, end, day.STEP)


def series_of(query: Query, expression: str) -> Series:
    """Evaluate a dashboard expression over the day."""
    expression = expression.replace("$job", ".*").replace("$__rate_interval", f"{4 * day.STEP}s")
    series = [(_label(each["metric"]), _by_hour(each["values"])) for each in query(expression)]
    return [(label, values) for label, values in series if values]


def _by_hour(values: Sequence[Sequence[Any]]) -> dict[float, float]:
    """Omit negative values, which the stat panels map to a text such as "unknown"."""
    return {(float(time) - day.BEGIN) / 3600: float(value) for time, value in values if float(value) >= 0}


def _label(metric: Mapping[str, str]) -> str:
    parts = [metric[key] for key in ("instance", "type", "state", "node") if metric.get(key)]
    link = metric.get("link")
    if link is not None:
        parts.append(f"link {link}")
    return " ".join(parts)


def alerts_of(query: Query) -> Series:
    """Return a series per alert, with the value 0 whenever its expression matches any node."""
    found = []
    for name, expression in expressions().items():
        times: dict[float, float] = {}
        for each in query(expression):
            times |= dict.fromkeys(_by_hour(each["values"]), 0.0)
        found.append((name, times))
    return found


# --- Drawing ---


def draw(query: Query, file: Path) -> None:
    """Write the dashboard and the alerts to an image file."""
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot as plt

    rows = sorted({panel["gridPos"]["y"] for panel in DASHBOARD["panels"]})
    with mpl.rc_context(_STYLE):
        figure = plt.figure(figsize=(12, _ROW * (len(rows) + 1)))
        for panel in DASHBOARD["panels"]:
            place = panel["gridPos"]
            axes = _axes(figure, panel["type"], rows.index(place["y"]), len(rows) + 1, place["x"], place["w"])
            found = [one for target in panel["targets"] for one in series_of(query, target["expr"])]
            _PANELS[panel["type"]](axes, found)
            _finish(axes, panel["title"])
        axes = _axes(figure, "state-timeline", len(rows), len(rows) + 1, 0, _COLUMNS)
        _states(axes, alerts_of(query))
        _finish(axes, "Alerts: when their expressions hold on some node")
        figure.savefig(file, metadata={"Creator": None, "Date": None})
        plt.close(figure)


_ROW: Final = 2.2
"""The height of a row of panels, in inches."""

_COLUMNS: Final = 24
"""The width of Grafana's grid."""


def _axes(figure: Any, kind: str, row: int, rows: int, x: int, width: int) -> Any:
    """Create axes at the panel's position in Grafana's grid, leaving space for labels."""
    left = 3.2 if kind == "state-timeline" else 0.9
    bottom = 1 - (row + 1) / rows
    return figure.add_axes(
        ((x + left) / _COLUMNS, bottom + 0.2 / rows, (width - left - 0.3) / _COLUMNS, 0.62 / rows)
    )


def _finish(axes: Any, title: str) -> None:
    axes.set_title(title, loc="left")
    axes.set_xlim(0, 24)
    axes.set_xticks(range(0, 25, 6), [f"{hour:02}:00" for hour in range(0, 25, 6)])


def _lines(axes: Any, series: Series) -> None:
    for name, values in series:
        axes.plot(*_changes(values), drawstyle="steps-post", linewidth=1, label=name)
    axes.set_ylim(bottom=0)
    if 0 < len(series) <= _MAX_LEGEND_ENTRIES:
        axes.legend(loc="upper left", fontsize=6, frameon=False, ncols=3)


_MAX_LEGEND_ENTRIES: Final = 9


def _changes(values: Mapping[float, float]) -> tuple[list[float], list[float]]:
    """Return the points to plot, omitting the interior of constant runs and inserting NaN for gaps."""
    hours = list(values)
    found = list(values.values())
    kept: list[tuple[float, float]] = []
    for number, (hour, value) in enumerate(zip(hours, found, strict=True)):
        gap = number > 0 and hour - hours[number - 1] > 1.5 * day.STEP / 3600
        if gap:
            kept.append((hours[number - 1], float("nan")))
        last = number + 1 == len(found)
        if gap or last or number == 0 or value != found[number - 1] or value != found[number + 1]:
            kept.append((hour, value))
    return [hour for hour, _ in kept], [value for _, value in kept]


def _states(axes: Any, series: Series) -> None:
    """Draw a bar per series: green for nonzero values, red for zero, and blank for missing samples."""
    step = day.STEP / 3600
    for row, (_, values) in enumerate(series):
        for color, wanted in ((_GOOD, True), (_BAD, False)):
            hours = [hour for hour, value in values.items() if bool(value) is wanted]
            axes.broken_barh(_runs(hours, step), (row - 0.4, 0.8), color=color)
    axes.set_yticks(range(len(series)), [name for name, _ in series], fontsize=6)
    axes.set_ylim(len(series) - 0.5, -0.5)


def _runs(hours: Sequence[float], step: float) -> list[tuple[float, float]]:
    """Return the start and length of each contiguous run of hours."""
    runs: list[tuple[float, float]] = []
    for hour in sorted(hours):
        if runs and hour - sum(runs[-1]) < step / 2:
            runs[-1] = (runs[-1][0], hour + step - runs[-1][0])
        else:
            runs.append((hour, step))
    return runs


_PANELS: Final[Mapping[str, Callable[[Any, Series], None]]] = {
    "stat": _lines,
    "timeseries": _lines,
    "state-timeline": _states,
}


def main() -> None:
    """Regenerate the image."""
    assert shutil.which("prometheus"), "prometheus is not installed"
    with prometheus_with(trio.run(day.sample_metrics)) as server:
        draw(partial(_query_day, server), PICTURE)


if __name__ == "__main__":
    main()
