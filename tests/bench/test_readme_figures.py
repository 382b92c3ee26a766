"""The README's comparison must repeat the figures of docs/performance.md."""

from __future__ import annotations

import re
from pathlib import Path

from bench.table import PAGE
from harness.host import ROOT

README = ROOT / "README.md"


def cells(page: Path, label: str) -> list[str]:
    """Return the cells that follow `label` in a table row."""
    [row] = [line for line in page.read_text().splitlines() if line.startswith(f"| {label} |")]
    return [cell.strip() for cell in row.split("|")[2:-1]]


def ratio(cell: str) -> str:
    [found] = re.findall(r"\((.*x)\)", cell)
    return found


def test_getinfo_time() -> None:
    blocking = ratio(cells(PAGE, "`getinfo`, blocking")[1])
    trio = ratio(cells(PAGE, "`getinfo`, trio")[1])
    assert cells(README, "CPU time per `getinfo`, relative to a blocking call")[:2] == ["1x", blocking]
    assert cells(README, "CPU time per `getinfo`, relative to a call with trio")[:2] == ["1x", trio]


def test_startup_time() -> None:
    _, ctypes, _, tool = cells(PAGE, "start a program, call `getinfo` once, exit")
    expected = ["1x", ratio(ctypes), ratio(tool)]
    assert cells(README, "relative CPU time to start, query once and exit") == expected


def test_shared_memory() -> None:
    label = "shared memory per connection"
    ours, ctypes, *_ = cells(PAGE, label)
    assert cells(README, label)[:2] == [ours, ctypes.partition(" (")[0]]
