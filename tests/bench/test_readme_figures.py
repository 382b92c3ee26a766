"""The README's comparison must repeat the figures of docs/performance.md."""

from __future__ import annotations

from pathlib import Path

from bench.table import PAGE
from harness.host import ROOT

README = ROOT / "README.md"


def cells(page: Path, label: str) -> list[str]:
    """Return the cells that follow `label` in a table row."""
    [row] = [line for line in page.read_text().splitlines() if line.startswith(f"| {label} |")]
    return [cell.strip() for cell in row.split("|")[2:-1]]


def measured(label: str) -> list[str]:
    """Return a row of the benchmark table, without the ratios."""
    return [cell.partition(" (")[0] for cell in cells(PAGE, label)]


def test_getinfo_time() -> None:
    blocking, ctypes, *_ = measured("`getinfo`, blocking")
    trio, *_ = measured("`getinfo`, trio")
    assert cells(README, "time per `getinfo`")[:2] == [f"{blocking} blocking, {trio} with trio", ctypes]


def test_startup_time() -> None:
    ours, ctypes, _, tool = measured("start a program, call `getinfo` once, exit")
    assert cells(README, "time to start, query once and exit") == [ours, ctypes, tool]


def test_shared_memory() -> None:
    label = "shared memory per connection"
    assert cells(README, label)[:2] == measured(label)[:2]
