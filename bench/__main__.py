"""`python -m bench`: measure each row of the table on a real corosync, and write docs/performance.md.

It needs corosync, its C libraries, a C compiler and namespaces. The rounds of the first table are written to
`bench/results/latest.json`.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Final

import click

from harness import leftovers, requirements

from . import machine, strategies
from .measure import daemon_with_clients, measure_table
from .table import ROWS, control_spread, table, update_page

RESULTS: Final = Path(__file__).parent / "results" / "latest.json"

MAX_CONTROL_SPREAD: Final = 1.15


@click.command()
@click.option("--quick", is_flag=True, help="Run one short round and write nothing.")
@click.option("--baseline", metavar="COMMIT", help="Also measure the library as it was at this commit.")
@click.option("--dry-run", is_flag=True, help="Print the tables without writing them.")
@click.option(
    "--only",
    multiple=True,
    type=click.Choice(sorted({row.command for row in ROWS})),
    help="Measure only the rows of this operation, and write nothing. Can be repeated.",
)
def main(quick: bool, baseline: str | None, dry_run: bool, only: tuple[str, ...]) -> None:
    """Measure what docs/performance.md shows, on a real corosync, and write its tables."""
    if missing := requirements.missing():
        raise click.ClickException(missing)
    leftovers.reap()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # Otherwise every run would compile the package.
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})  # The programs that a row starts inherit this.
    rounds, calls = (1, 96) if quick else (20, 960)
    rows = [row for row in ROWS if not only or row.command in only]
    with daemon_with_clients(baseline) as clients:
        measured = measure_table(rounds, {row: clients.sides(row, calls) for row in rows})
    text = table(measured, machine.description(), baseline)
    click.echo(text)
    if not (quick or dry_run or only):
        spread = control_spread(measured)
        if spread > MAX_CONTROL_SPREAD:
            raise click.ClickException(
                f"the ctypes client's time varied by a factor of {spread:.2f}, so nothing was written; "
                "repeat the run on an idle machine"
            )
        results = [row._asdict() | {"rounds": rounds} for row, rounds in measured]
        RESULTS.write_text(json.dumps(results, indent=1) + "\n")
        update_page(text)
    if not only:
        times = strategies.measure(rounds=1, examples=10) if quick else strategies.measure()
        text = strategies.table(times)
        click.echo(text)
        if not (quick or dry_run):
            update_page(text, marker="strategies")


if __name__ == "__main__":
    main()
