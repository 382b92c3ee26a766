"""The rows of the table in docs/performance.md, and its formatting."""

from __future__ import annotations

import re
import statistics
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from .clients import MAX_NODES, TASKS

PAGE: Final = Path(__file__).parent.parent / "docs" / "performance.md"

QUORUMTOOL: Final = "corosync-quorumtool -s"


class Row(NamedTuple):
    """One operation, and the commands with which the clients perform it."""

    what: str
    backend: str
    """This library's backend; see `clients`."""
    command: str
    others: str = "getinfo"
    """The command for the C and ctypes clients, or "" if they have none."""
    tool: str = ""
    """A corosync tool that reports the same information."""


ROWS: Final = (
    Row("`getinfo`, blocking", "blocking", "getinfo"),
    Row("`getinfo`, blocking, with `logging` at level INFO", "logging", "getinfo"),
    Row("`getinfo`, asyncio", "asyncio", "getinfo"),
    Row("`getinfo`, trio", "trio", "getinfo"),
    Row(f"`getinfo_all`, batch of {TASKS}, per request", "blocking", "batch"),
    Row(f"`getinfo` from {TASKS} concurrent asyncio tasks, per call", "asyncio", "tasks"),
    Row(f"`getinfo` from {TASKS} concurrent trio tasks, per call", "trio", "tasks"),
    Row("`qdevice_poll`", "blocking", "poll", "poll"),
    Row("`trackstart`, its two events, `trackstop`", "blocking", "trackstart", "trackstart"),
    Row(
        "`trackstart(CURRENT)` and `dispatch` of its two events, per event",
        "blocking",
        "dispatch",
        "dispatch",
    ),
    Row(
        f"cpg: send {TASKS} messages of 100 bytes and receive them, per message", "blocking", "mcast", "mcast"
    ),
    Row("cpg: the same from one asyncio task", "asyncio", "mcast", "mcast"),
    Row(f"cpg: the same from {TASKS} concurrent asyncio tasks", "asyncio", "mcast_tasks", "mcast"),
    Row("cpg: receive a queued message of 100 bytes with `async for`, trio", "trio", "receive", "receive"),
    Row(
        "cpg: the same [in batches](library/groups.md#receiving-from-a-busy-group)",
        "trio",
        "receive_batches",
        "receive",
    ),
    Row(f"decode a quorum notification with {MAX_NODES} nodes", "blocking", "decode_quorum", ""),
    Row(f"decode a nodelist notification with {MAX_NODES} nodes", "blocking", "decode_nodelist", ""),
    Row("the same with `construct.parse`", "blocking", "parse_nodelist", ""),
    Row("connect and disconnect", "blocking", "connect", "connect"),
    Row("start a program, call `getinfo` once, exit", "blocking", "once", "once", QUORUMTOOL),
    Row("shared memory per connection", "blocking", "memory", "memory"),
)

Rounds = Mapping[str, Sequence[float]]
"""Each client's result in each round, in microseconds or KiB."""


def table(measured: Iterable[tuple[Row, Rounds]], machine: str, baseline: str | None = None) -> str:
    """Return the table as Markdown, followed by the description of the machine."""
    columns = {"ours": "this library", "ctypes": "`ctypes`", "C": "C", "tool": "`corosync-quorumtool`"}
    if baseline:
        columns["baseline"] = f"this library at {baseline}"
    lines = [f"| operation | {' | '.join(columns.values())} |", "|---|" + "--:|" * len(columns)]
    for row, rounds in measured:
        unit = "KiB" if row.command == "memory" else "µs"
        cells = [_cell(rounds, name, unit) for name in columns]
        lines.append(f"| {row.what} | {' | '.join(cells)} |")
    return "\n".join([*lines, "", machine, ""])


def control_spread(measured: Iterable[tuple[Row, Rounds]]) -> float:
    """Return the ratio of the slowest to the fastest median of the `ctypes` client's `getinfo`.

    Several rows repeat this same measurement, so a ratio well above 1 means that the run was disturbed.
    """
    medians = []
    for row, rounds in measured:
        if row.others == "getinfo":
            medians.append(statistics.median(rounds["ctypes"]))
    return max(medians) / min(medians)


def _cell(rounds: Rounds, name: str, unit: str) -> str:
    """Format the median. Other clients also get the median of their per-round ratio to this library."""
    if name not in rounds:
        return ""
    value = statistics.median(rounds[name])
    if unit == "µs" and value >= 1000:
        value /= 1000
        unit = "ms"
    text = f"{_format_number(value)} {unit}"
    if name == "ours":
        return text
    ratio = median_ratio(rounds[name], rounds["ours"])
    return f"{text} ({_format_ratio(ratio)}x)"


def median_ratio(dividends: Sequence[float], divisors: Sequence[float]) -> float:
    """Return the median of the per-round ratios."""
    return statistics.median(a / b for a, b in zip(dividends, divisors, strict=True))


def _format_ratio(value: float) -> str:
    return f"{value:.2f}" if value < 10 else _format_number(value)


def _format_number(value: float) -> str:
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def update_page(text: str, page: Path = PAGE, *, marker: str = "bench") -> None:
    """Replace the table between the comments `<!-- marker -->` and `<!-- /marker -->`."""
    section = re.compile(rf"(<!-- {marker} -->\n)(.*?)(<!-- /{marker} -->)", re.DOTALL)
    page.write_text(
        section.sub(lambda found: found[1] + text + found[3], page.read_text(encoding="utf-8")),
        encoding="utf-8",
    )
