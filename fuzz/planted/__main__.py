"""`python -m fuzz.planted`: measure how reliably and how quickly fuzzing finds the planted bugs.

This runs the example tests from docs/howto/fuzz-your-own.md. The C client always connects to corosync's
standard socket address, so run this in a new network namespace, as `make planted-bugs` does.
"""

from __future__ import annotations

import itertools
import os
import statistics
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import click
from hypothesis import seed
from hypothesis.errors import Flaky

from votequorum_ipc.fuzzing import ProgramFailed
from votequorum_ipc.ring.files import SHM_DIRECTORY
from votequorum_ipc.strategies import ServerScript

from . import BUGS, NO_BUG, PROGRAMS, build, load_recipe

TRANSPORTS: Final = ("shm", "socket")

MIN_SHARE_FOUND: Final = 0.9
MAX_MEDIAN_SECONDS: Final = 30.0


@dataclass
class Run:
    """The result of a single test run."""

    outcome: str = "passed"
    """Either "passed", "failed" or "flaky"."""
    cases: int = 0
    """How many times the program was started. This includes the attempts made while shrinking."""
    steps: int = 0
    """The number of steps or actions in the last case, which is the counterexample if the test failed."""
    seconds: float = 0.0
    cpu_seconds: float = 0.0


def run_once(executable: Path, transport: str, bug: str, seed_value: int, verbose: bool) -> Run:
    """Run the example test on `executable` using the given seed, and shrink any failure."""
    recipe = load_recipe(executable, transport, bug)
    check = recipe[f"check_{executable.name}"]
    run = Run()

    def counting_check(*arguments: Any) -> None:
        case = arguments[-1]
        run.cases += 1
        run.steps = len(case.actions if isinstance(case, ServerScript) else case)
        check(*arguments)

    recipe[f"check_{executable.name}"] = counting_check
    start = time.monotonic()
    cpu_start = _cpu_seconds()
    try:
        seed(seed_value)(recipe[f"test_{executable.name}"])()
    except (ProgramFailed, Flaky) as error:
        run.outcome = "flaky" if isinstance(error, Flaky) else "failed"
        if verbose or bug == NO_BUG:
            click.echo("\n".join([str(error), *getattr(error, "__notes__", [])]), err=True)
    run.seconds = time.monotonic() - start
    run.cpu_seconds = _cpu_seconds() - cpu_start
    click.echo(f"{executable.name} {transport} {bug}, seed {seed_value}: {run.outcome}", err=True)
    return run


def _cpu_seconds() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def meets_target(bug: str, runs: list[Run]) -> bool:
    """Return whether the runs found the bug both often enough and quickly enough.

    For `NO_BUG`, return whether every run passed.
    """
    if bug == NO_BUG:
        return all(run.outcome == "passed" for run in runs)
    found = sum(run.outcome == "failed" for run in runs)
    median_seconds = statistics.median(run.seconds for run in runs)
    return found >= MIN_SHARE_FOUND * len(runs) and median_seconds <= MAX_MEDIAN_SECONDS


def table_row(program: str, transport: str, bug: str, runs: list[Run]) -> str:
    """Summarize the runs for one bug as a row of a Markdown table."""
    failed = [run for run in runs if run.outcome == "failed"]
    failures = f"{len(failed)} of {len(runs)}"
    if flaky := sum(run.outcome == "flaky" for run in runs):
        failures += f", {flaky} flaky"
    cells = [
        program,
        bug,
        transport,
        failures,
        f"{statistics.median(run.cases for run in runs):.0f}",
        f"{statistics.median(run.seconds for run in runs):.1f}",
        f"{statistics.median(run.cpu_seconds for run in runs):.1f}",
        str(max((run.steps for run in failed), default="")),
    ]
    return f"| {' | '.join(cells)} |"


def leftover_files() -> list[Path]:
    """Return the connection directories in /dev/shm for which this process is the server or the client."""
    directories = Path(SHM_DIRECTORY).glob("qb-*")
    return [path for path in directories if str(os.getpid()) in path.name.split("-")[1:3]]


@click.command()
@click.option("--program", "programs", multiple=True, type=click.Choice([*PROGRAMS]), default=[*PROGRAMS])
@click.option("--bug", "bugs", multiple=True, type=click.Choice([*BUGS, NO_BUG]), default=[*BUGS, NO_BUG])
@click.option("--transport", "transports", multiple=True, type=click.Choice(TRANSPORTS), default=TRANSPORTS)
@click.option("--seeds", type=click.IntRange(1), default=10, show_default=True, help="Runs per table row.")
@click.option("--verbose", is_flag=True, help="Print every counterexample.")
def main(programs: list[str], bugs: list[str], transports: list[str], seeds: int, verbose: bool) -> None:
    """Run the example tests against the planted bugs, and print a table of the results.

    The exit status is 1 if a bug is found too rarely or too slowly, if a correct program fails, or if files
    are left behind in /dev/shm.
    """
    click.echo("| program | bug | transport | seeds that fail | cases | seconds | CPU seconds | steps |")
    click.echo("|---|---|---|---|--:|--:|--:|--:|")
    problems = []
    with tempfile.TemporaryDirectory(prefix="fuzz-planted-") as directory:
        for program in programs:
            executable = build(program, Path(directory))
            for bug, transport in itertools.product(bugs, transports):
                runs = [run_once(executable, transport, bug, number, verbose) for number in range(seeds)]
                click.echo(table_row(program, transport, bug, runs))
                if not meets_target(bug, runs):
                    problems.append(f"goal not met: {program}, {bug}, {transport}")
    problems += [f"file left behind: {path}" for path in leftover_files()]
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
