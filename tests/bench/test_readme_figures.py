"""The README's comparison must repeat the figures of docs/performance.md."""

from __future__ import annotations

from pathlib import Path

from bench.table import PAGE
from harness.host import ROOT

README = ROOT / "README.md"


def cells(page: Path, label: str) -> list[str]:
    """Return the cells that follow `label` in a table row, without the ratios in parentheses."""
    [row] = [line for line in page.read_text().splitlines() if line.startswith(f"| {label} |")]
    return [cell.partition("(")[0].strip() for cell in row.split("|")[2:-1]]


def test_getinfo_time() -> None:
    blocking, ctypes, _, tool = cells(PAGE, "`getinfo`, blocking")
    trio = cells(PAGE, "`getinfo`, trio")[0]
    assert cells(README, "CPU time per `getinfo`") == [f"{blocking} blocking, {trio} with trio", ctypes, tool]


def test_startup_time() -> None:
    ours, ctypes, _, tool = cells(PAGE, "start a program, call `getinfo` once, exit")
    assert cells(README, "CPU time to start, query once and exit") == [ours, ctypes, tool]


def test_shared_memory() -> None:
    label = "shared memory per connection"
    assert cells(README, label)[:2] == cells(PAGE, label)[:2]
