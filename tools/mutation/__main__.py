"""Run mutation tests and print a report. Exits with status 1 if the mutation score is below the goal."""

from __future__ import annotations

import random
import sys
import tempfile
from pathlib import Path

import click
from rich.console import Console
from rich.progress import Progress

from .operators import Mutant, mutants
from .plan import PLAN
from .report import GOAL, Result, score, text
from .running import PACKAGE, ROOT, Outcome, SourceCopy


@click.command()
@click.argument("modules", nargs=-1, type=click.Choice(list(PLAN)))
@click.option("--sample", default=25, show_default=True, help="Mutants per module; 0 for all.")
@click.option("--seed", default=0, show_default=True, help="Random seed for the sample.")
@click.option("--match", default="", help="Only run mutants whose name contains this string.")
@click.option("--report", "file", type=click.Path(path_type=Path), help="Also write the report to this file.")
def main(modules: tuple[str, ...], sample: int, seed: int, match: str, file: Path | None) -> None:
    """Make small changes to MODULES, and check that the tests detect them."""
    results: list[Result] = []
    with tempfile.TemporaryDirectory() as directory, Progress(console=Console(stderr=True)) as progress:
        copy = SourceCopy(Path(directory))
        for module in modules or PLAN:
            tests = PLAN[module]
            timeout = 3 * copy.baseline(tests) + 10
            for mutant in progress.track(_sample(module, sample, seed, match), description=module):
                outcome = copy.outcome(module, mutant.source, tests, timeout)
                results.append(Result(module, mutant, outcome))
                if outcome is Outcome.SURVIVED:
                    progress.console.print(f"survived: {module}:{mutant.line} {mutant.name}", markup=False)
    report = text(results, seed)
    click.echo(report)
    if file:
        file.write_text(f"# Mutants\n\n{report}\n")
    if score(results) < GOAL:
        sys.exit(1)


def _sample(module: str, sample: int, seed: int, match: str) -> list[Mutant]:
    candidates = [each for each in mutants((ROOT / PACKAGE / module).read_text()) if match in each.name]
    if not sample or sample >= len(candidates):
        return candidates
    chosen = random.Random(f"{seed} {module}").sample(candidates, sample)
    return sorted(chosen, key=lambda mutant: mutant.line)


if __name__ == "__main__":
    main()
