"""`python -m tools.staleness`: run the measurements, print a summary, and write JSON and a plot."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

import click
from rich.console import Console
from rich.progress import Progress

from harness import leftovers, requirements

from . import figures
from .drawing import draw
from .partitioning import measure
from .series import PLANS


@click.command()
@click.option("--cuts", default=50, show_default=True, help="Number of partitions per series.")
@click.option(
    "--series",
    "names",
    multiple=True,
    type=click.Choice(list(PLANS)),
    help="Run only this series (repeatable).",
)
@click.option("--out", type=click.Path(path_type=Path), help="Update OUT.json and OUT.svg.")
@click.option("--seed", default=0, show_default=True, help="Random seed for the partition times.")
@click.option("--redraw", is_flag=True, help="Print and plot OUT.json without measuring.")
def main(cuts: int, names: tuple[str, ...], out: Path | None, seed: int, redraw: bool) -> None:
    """Measure how long an isolated node still reports quorum."""
    results = figures.read(out.with_suffix(".json")) if out else {}
    if not redraw:
        os.environ["PATH"] = os.pathsep.join([os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"])
        if reason := requirements.missing():
            raise click.ClickException(reason)
        leftovers.reap()
        with Progress(console=Console(stderr=True)) as progress:
            for name in names or PLANS:
                task = progress.add_task(PLANS[name].title, total=cuts)
                results[name] = measure(PLANS[name], cuts, seed, partial(progress.advance, task))
    results = {name: results[name] for name in PLANS if name in results}
    for series in results.values():
        click.echo(figures.table(series) + "\n")
    if out:
        out.parent.mkdir(parents=True, exist_ok=True)
        figures.write(out.with_suffix(".json"), results)
        draw(list(results.values()), out.with_suffix(".svg"))


if __name__ == "__main__":
    main()
