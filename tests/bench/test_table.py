"""The table of docs/performance.md: rounds become cells, and each row can be measured."""

from __future__ import annotations

import itertools
import subprocess
import sys
from pathlib import Path

import pytest

from bench import strategies
from bench.measure import alternate, measure_table
from bench.table import PAGE, ROWS, control_spread, table, update_page
from harness.host import ROOT


def test_benchmark_table_shows_median_time_ratio() -> None:
    """Ratios are computed within each round, before the median is taken."""
    rounds = {"ours": [10.0, 400.0, 30.0], "C": [20.0, 100.0, 30.0], "tool": [20_000.0, 20_000.0, 20_000.0]}
    line = table([(ROWS[0], rounds)], "machine").splitlines()[2]
    assert line == "| `getinfo`, blocking | 30 µs |  | 30 µs (1.00x) | 20 ms (667x) |"


def test_time_rounds_up_to_100() -> None:
    assert "| 100 µs |" in table([(ROWS[0], {"ours": [99.7]})], "machine")


def test_benchmarks_run_in_alternating_order() -> None:
    """The first round is a warm-up, and its results are discarded."""
    log: list[str] = []

    def side(name: str) -> float:
        log.append(name)
        return len(log)

    given = alternate(2, {"ours": lambda: side("ours"), "C": lambda: side("C")})
    assert log == ["ours", "C", "C", "ours", "ours", "C"]
    assert given == {"ours": [4, 5], "C": [3, 6]}


def test_slowdown_affects_rows_equally() -> None:
    """The machine's speed halves in the middle of the run."""
    times = itertools.chain([10.0] * 6, itertools.repeat(20.0))
    sides = {"ctypes": lambda: next(times)}
    (_, first), (_, second) = measure_table(5, {ROWS[0]: sides, ROWS[1]: sides})
    assert first == second == {"ctypes": [10.0, 10.0, 20.0, 20.0, 20.0]}


def test_control_spread_compares_same_measurement() -> None:
    getinfo = ROWS[0]
    measured = [
        (getinfo, {"ctypes": [20.0, 20.0, 90.0]}),
        (getinfo, {"ctypes": [30.0]}),
        (getinfo._replace(others="connect"), {"ctypes": [6000.0]}),
    ]
    assert control_spread(measured) == 1.5


def test_text_around_the_table_is_preserved(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("before\n<!-- bench -->\nold\n<!-- /bench -->\nafter\n")
    update_page("new\n", page)
    assert page.read_text() == "before\n<!-- bench -->\nnew\n<!-- /bench -->\nafter\n"


def test_page_has_both_tables(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text(PAGE.read_text())
    update_page("first\n", page)
    update_page("second\n", page, marker="strategies")
    assert "<!-- bench -->\nfirst\n<!-- /bench -->" in page.read_text()
    assert "<!-- strategies -->\nsecond\n<!-- /strategies -->" in page.read_text()


def test_strategy_rate_and_ratio() -> None:
    rounds = {strategies.REFERENCE: [100.0, 200.0, 900.0], "slow": [400.0, 800.0, 500.0]}
    assert strategies.table(rounds).splitlines()[3] == "| slow | 2,000 | 0.25x |"


@pytest.mark.thorough
def test_every_benchmark_runs_without_error(real_corosync: None) -> None:
    argv = [sys.executable, "-m", "bench", "--quick"]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 0, done.stderr
    assert all(row.what in done.stdout for row in ROWS)
    assert all(name in done.stdout for name in strategies.strategies())
