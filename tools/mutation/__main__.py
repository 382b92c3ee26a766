"""Run mutation tests and print a report. Exits with status 1 if the mutation score is below the goal."""

from __future__ import annotations

import random
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

import click
from rich.console import Console
from rich.progress import Progress

from .exclusions import allowed_mutants
from .operators import Mutant
from .plan import PLAN, default_tests, modules_in
from .report import GOAL, Result, score, text
from .running import BaselineError, Outcome, SourceCopy

Sample = list[tuple[str, Mutant]]
"""Mutants, each with the path of its module."""


@click.command()
@click.argument("paths", nargs=-1)
@click.option("--sample", default=25, show_default=True, help="Mutants for each of PATHS; 0 for all.")
@click.option("--seed", default=0, show_default=True, help="Random seed for the sample.")
@click.option("--match", default="", help="Only run mutants whose name contains this string.")
@click.option("--tests", multiple=True, help="A test file or folder to replace the defaults. Repeatable.")
@click.option("--quick", is_flag=True, help="Skip tests that don't execute the line in pytest's own process.")
@click.option("--report", "file", type=click.Path(path_type=Path), help="Also write the report to this file.")
def main(
    *,
    paths: tuple[str, ...],
    sample: int,
    seed: int,
    match: str,
    tests: tuple[str, ...],
    quick: bool,
    file: Path | None,
) -> None:
    """Make small changes to the package, and check that the tests detect them.

    PATHS are modules or folders, relative to votequorum_ipc/. The default is the core modules.
    """
    results: list[Result] = []
    with tempfile.TemporaryDirectory() as directory:
        copy = SourceCopy(Path(directory))
        by_tests: dict[tuple[str, ...], Sample] = defaultdict(list)
        for path in paths or PLAN:
            for module, mutant in _sample(copy, path, sample, seed, match):
                by_tests[tests or default_tests(module)].append((module, mutant))
        if not by_tests:
            raise click.UsageError(f"no mutant's name contains {match!r}")
        for shared_tests, chosen in by_tests.items():
            results += _run(copy, chosen, shared_tests, quick=quick)
    report = text(results, seed)
    click.echo(report)
    if file:
        file.write_text(f"# Mutants\n\n{report}\n")
    if score(results) < GOAL:
        sys.exit(1)


def _sample(copy: SourceCopy, path: str, size: int, seed: int, match: str) -> Sample:
    modules = modules_in(path)
    if not modules:
        raise click.UsageError(f"{path} is not a module or folder in votequorum_ipc/")
    allowed = [
        (module, mutant) for module in modules for mutant in allowed_mutants(module, copy.source(module))
    ]
    if not allowed:
        raise click.UsageError(f"{path} has no code to mutate; see tools/mutation/exclusions.py")
    candidates = [(module, mutant) for module, mutant in allowed if match in mutant.name]
    if not size or size >= len(candidates):
        return candidates
    indexes = random.Random(f"{seed} {Path(path)}").sample(range(len(candidates)), size)
    return [candidates[index] for index in sorted(indexes)]


def _run(copy: SourceCopy, sample: Sample, tests: Sequence[str], *, quick: bool) -> Iterator[Result]:
    try:
        baseline = copy.baseline(sorted({module for module, _ in sample}), tests)
    except BaselineError as error:
        raise click.ClickException(str(error)) from None
    with Progress(console=Console(stderr=True, soft_wrap=True)) as progress:
        for module, mutant in progress.track(sample, description=tests[0]):
            outcome = copy.outcome(module, mutant, baseline, quick=quick)
            if outcome is not Outcome.KILLED:
                progress.console.print(f"{outcome.value}: {module}:{mutant.line} {mutant.name}", markup=False)
            yield Result(module, mutant, outcome)


if __name__ == "__main__":
    main()
