"""`python -m fuzz.campaigns [TARGET ...]`: check that fuzzing corosync still finds the known bugs.

A campaign is several concurrent runs of one target. Each run has its own seed and daemon, and starts with an
empty corpus. The campaign stops when every bug has been found, or at its time limit.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import secrets
import sys
import tempfile
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import Final

import click

from .failures import path_of
from .findings import findings
from .runner import Report, fuzz
from .target import find_target

CAMPAIGNS: Final = {"corosync-shm": "shm", "corosync-socket": "socket"}
"""The transport of each target."""

RUNS: Final = 4
"""The number of concurrent runs.

Once a run has found a bug, it avoids the inputs that trigger that bug. This can hide other bugs, so a single
run isn't enough. Extra runs are cheap, since they spend most of their time waiting for corosync.
"""


def run_campaign(name: str, minutes: float, seed: int) -> set[str]:
    """Run a campaign, and print how long it took to rediscover each known bug.

    Returns:
        The names of the known bugs that were not found.
    """
    known = findings(CAMPAIGNS[name])
    if not known:
        raise click.ClickException("campaigns need the reproducers, which are only in the repository")
    missing = {finding for finding, module in known.items() if "sanitizers" not in module.OUTCOME}
    click.echo(f"{name}, seeds {seed} to {seed + RUNS - 1}")
    start = time.monotonic()
    with contextlib.ExitStack() as stack:
        seeds = range(seed, seed + RUNS)
        runs = {stack.enter_context(_run(name, minutes, each)): each for each in seeds}
        while runs and missing:
            for run in wait([*runs]):
                assert isinstance(run, Connection)
                try:
                    matches = run.recv()
                except EOFError:
                    del runs[run]
                    continue
                click.echo(f"{time.monotonic() - start:5.0f} s  {matches}, by seed {runs[run]}")
                missing.difference_update(matches.split(", "))
    for finding in sorted(missing):
        click.echo(f"not found: {finding}")
    return missing


@contextlib.contextmanager
def _run(name: str, minutes: float, seed: int) -> Iterator[Connection]:
    """Run a target in a child process, and yield the pipe on which it reports failures."""
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    with (
        tempfile.TemporaryDirectory(prefix="fuzz-campaign-", ignore_cleanup_errors=True) as directory,
        receiver,
    ):
        process = context.Process(target=_report_failures, args=(name, minutes, seed, directory, sender))
        process.start()
        sender.close()
        try:
            yield receiver
        finally:
            # The daemons that the child started exit along with it.
            process.terminate()
            process.join()


def _report_failures(name: str, minutes: float, seed: int, directory: str, pipe: Connection) -> None:
    """Run a target in `directory`. For each failure, send the names of the matching known bugs to `pipe`."""
    tempfile.tempdir = directory
    reported: set[str] = set()

    def send_new_failures(report: Report) -> None:
        for failure in set(report.failures) - reported:
            reported.add(failure)
            text = path_of(name, failure, Path(directory)).read_text()
            pipe.send(text.partition("looks like: ")[2].partition("\n")[0])

    target = find_target(name)
    with contextlib.suppress(BrokenPipeError):  # The parent was killed.
        fuzz(target, minutes=minutes, directory=Path(directory), first_seed=seed, progress=send_new_failures)


@click.command()
@click.argument("names", metavar="[TARGET]...", nargs=-1, type=click.Choice([*CAMPAIGNS]))
@click.option("--minutes", type=float, default=20.0, show_default=True, help="Time limit per campaign.")
@click.option("--seed", type=int, help="The seed of the first run. Each additional run adds 1 to it.")
def main(names: tuple[str, ...], minutes: float, seed: int | None) -> None:
    """Run the campaigns against corosync. Exit with status 1 if a known bug is not found."""
    if seed is None:
        seed = secrets.randbits(32)
    missing = [run_campaign(name, minutes, seed) for name in names or CAMPAIGNS]
    if any(missing):
        sys.exit(1)


if __name__ == "__main__":
    main()
