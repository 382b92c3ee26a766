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
from .defects import DEFECTS
from .history import Outcome, run
from .plan import plan

SHOWN: Final = 25
"""The number of trace lines to print for a violation."""


PROGRESS: Final = 500
"""The number of histories between progress reports."""


class Simulation(NamedTuple):
    """A kind of history, and the command that runs it."""

    plan: Callable[[int], object]
    run: Callable[[int], Outcome]
    command: str


FAULTS: Final = Simulation(plan, run, "python -m tests.simulation")
CALLERS: Final = Simulation(caller_plan.plan, caller_history.run, "python -m tests.simulation --callers")


def summary(outcome: Outcome, simulation: Simulation = FAULTS) -> str:
    """A violation, with the end of its trace."""
    shown = outcome.trace[-SHOWN:]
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
    return int(outcome.violation is not None)


def histories(simulation: Simulation, seeds: Sequence[int], workers: int) -> Iterator[Outcome]:
    """The outcomes, in order of completion."""
    if workers == 1:
        yield from map(simulation.run, seeds)
        return
    with multiprocessing.get_context("spawn").Pool(workers) as pool:
        yield from pool.imap_unordered(simulation.run, seeds, chunksize=5)


def check_claims(first: int, most: int) -> int:
    """Inject each defect in turn, and print how many histories it takes to find it."""
    missed = 0
    for name, defect in DEFECTS.items():
        count, outcome = 0, None
        while count < most and (outcome is None or outcome.violation is None):
            with defect():
                outcome = run(first + count)
            count += 1
        found = outcome is not None and outcome.violation is not None
        missed += not found
        print(
            f"{name}: {f'found by history {count}' if found else f'not found in {count} histories'}",
            flush=True,
        )
    return int(missed > 0)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests.simulation", description=__doc__)
    parser.add_argument("--seed", type=int, help="replay this history alone")
    parser.add_argument("--histories", type=int, default=1000)
    parser.add_argument("--first", type=int, default=random.randrange(1 << 30), help="the first seed")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--defects", action="store_true", help="check the claims on seeded defects")
    kind.add_argument("--callers", action="store_true", help="draw the behavior of the caller")
    parser.add_argument("--workers", type=int, default=2)
    chosen = parser.parse_args()
    simulation = CALLERS if chosen.callers else FAULTS
    if chosen.seed is not None:
        return replay(simulation, chosen.seed)
    if chosen.defects:
        return check_claims(chosen.first, min(chosen.histories, 300))
    began, counts, found = time.monotonic(), collections.Counter[str](), 0
    print(f"{chosen.histories} histories from seed {chosen.first} on", flush=True)
    seeds = range(chosen.first, chosen.first + chosen.histories)
    for outcome in histories(simulation, seeds, chosen.workers):
        counts += collections.Counter(
            histories=1,
            faults=outcome.faults,
            answers=outcome.answers,
            votes=outcome.votes,
            seconds=round(outcome.seconds),
        )
        if outcome.violation is not None:
            found += 1
            print(summary(outcome, simulation), flush=True)
        if counts["histories"] % PROGRESS == 0:
            print(f"{counts['histories']} of {chosen.histories} histories: {found} violations", flush=True)
    print(
        f"{counts['histories']} histories, {counts['faults']} faults, {counts['answers']} answers, "
        f"{counts['votes']} votes of devices, {counts['seconds'] / 3600:.1f} h of virtual time, in "
        f"{time.monotonic() - began:.0f} s: {found} violations"
    )
    return int(found > 0)


if __name__ == "__main__":
    sys.exit(main())
