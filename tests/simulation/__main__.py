"""Run many histories and print any violations, or replay a single history.

For example: `python -m tests.simulation --histories 10000`. The exit code is 1 if a violation was found, and
0 otherwise. Each violation is printed with its seed and the end of its trace. Use `--seed N` to replay it
with the whole trace. With `--callers`, the histories are those of `tests.simulation.callers`.
"""

from __future__ import annotations

import argparse
import collections
import multiprocessing
import random
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from .callers import history as caller_history
from .callers import plan as caller_plan
from .defects import DEFECTS, Defect
from .history import Outcome, run
from .plan import generate_plan

TRACE_LINES: Final = 25
"""The number of trace lines to print for a violation."""


PROGRESS_INTERVAL: Final = 500
"""The number of histories between progress reports."""

MAX_HISTORIES_PER_DEFECT: Final = 300


class Simulation(NamedTuple):
    """A kind of history, and the command that runs it."""

    plan: Callable[[int], object]
    run: Callable[[int], Outcome]
    command: str


FAULTS: Final = Simulation(generate_plan, run, "python -m tests.simulation")
CALLERS: Final = Simulation(
    caller_plan.generate_plan, caller_history.run, "python -m tests.simulation --callers"
)


def summary(outcome: Outcome, simulation: Simulation = FAULTS) -> str:
    """A violation, with the end of its trace."""
    shown = outcome.trace[-TRACE_LINES:]
    return "\n".join(
        [
            f"seed {outcome.seed}: {outcome.violation}",
            *(f"    {line}" for line in shown),
            f"    {simulation.command} --seed {outcome.seed}",
        ]
    )


def replay(simulation: Simulation, seed: int) -> int:
    """Run one history, and print its plan and its trace."""
    print(simulation.plan(seed))
    outcome = simulation.run(seed)
    print(*outcome.trace, sep="\n")
    print(f"seed {seed}: {outcome.violation or 'nothing found'}")
    return 0 if outcome.violation is None else 1


def histories(simulation: Simulation, seeds: Sequence[int], workers: int) -> Iterator[Outcome]:
    """The outcomes, in order of completion."""
    if workers == 1:
        yield from map(simulation.run, seeds)
        return
    with multiprocessing.get_context("spawn").Pool(workers) as pool:
        yield from pool.imap_unordered(simulation.run, seeds, chunksize=5)


def check_defects(first: int, limit: int) -> int:
    """Inject each defect in turn, and print how many histories it takes to find it."""
    exit_status = 0
    for name, defect in DEFECTS.items():
        count = histories_until_found(defect, first, limit)
        if count is None:
            exit_status = 1
            print(f"{name}: not found in {limit} histories", flush=True)
        else:
            print(f"{name}: found by history {count}", flush=True)
    return exit_status


def histories_until_found(defect: Defect, first: int, limit: int) -> int | None:
    """Return how many histories it takes to find a defect, or None if `limit` histories miss it."""
    for count, seed in enumerate(range(first, first + limit), start=1):
        with defect():
            outcome = run(seed)
        if outcome.violation is not None:
            return count
    return None


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests.simulation", description=__doc__)
    parser.add_argument("--seed", type=int, help="replay this history alone")
    parser.add_argument("--histories", type=int, default=1000)
    parser.add_argument("--first", type=int, default=random.randrange(1 << 30), help="the first seed")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--defects", action="store_true", help="check that injected defects are found")
    kind.add_argument("--callers", action="store_true", help="draw the behavior of the caller")
    parser.add_argument("--workers", type=int, default=2)
    options = parser.parse_args()
    simulation = CALLERS if options.callers else FAULTS
    if options.seed is not None:
        return replay(simulation, options.seed)
    if options.defects:
        return check_defects(options.first, min(options.histories, MAX_HISTORIES_PER_DEFECT))
    started_at = time.monotonic()
    counts = collections.Counter[str]()
    violations = 0
    print(f"{options.histories} histories starting at seed {options.first}", flush=True)
    seeds = range(options.first, options.first + options.histories)
    for outcome in histories(simulation, seeds, options.workers):
        counts += collections.Counter(
            histories=1,
            faults=outcome.faults,
            results=outcome.results,
            votes=outcome.votes,
            seconds=round(outcome.seconds),
        )
        if outcome.violation is not None:
            violations += 1
            print(summary(outcome, simulation), flush=True)
        if counts["histories"] % PROGRESS_INTERVAL == 0:
            print(
                f"{counts['histories']} of {options.histories} histories: {violations} violations", flush=True
            )
    print(
        f"{counts['histories']} histories, {counts['faults']} faults, {counts['results']} results, "
        f"{counts['votes']} device votes, {counts['seconds'] / 3600:.1f} h of virtual time, in "
        f"{time.monotonic() - started_at:.0f} s: {violations} violations"
    )
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
