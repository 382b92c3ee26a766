"""Simulate many random histories, and check that two nodes never hold a lock at the same time.

Run this as `python -m tests.running --histories 10000`. It exits with status 1 if any history fails. Use
`--seed N` to print the trace of one history.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import sys
import time

from .histories import Outcome, history

PROGRESS = 1000
"""Print a progress line after this many histories."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.running", description=__doc__)
    parser.add_argument("--histories", type=int, default=10_000, help="how many to play")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--workers", type=int, default=os.cpu_count())
    parser.add_argument("--seed", type=int, help="print this history")
    options = parser.parse_args()
    if options.seed is not None:
        outcome = history(options.seed)
        print(*outcome.trace, sep="\n")
        print(f"{outcome.scenario}: {outcome.violation or 'passed'}")
        return outcome.violation is not None
    seeds = range(options.first, options.first + options.histories)
    wrong, start = 0, time.monotonic()
    with multiprocessing.Pool(options.workers) as pool:
        for count, outcome in enumerate(pool.imap_unordered(_judged, seeds, chunksize=10), 1):
            if outcome.violation is not None:
                wrong += 1
                print(f"seed {outcome.seed} ({outcome.scenario}): {outcome.violation}", flush=True)
            if count % PROGRESS == 0 or count == len(seeds):
                print(f"{count} histories in {time.monotonic() - start:.0f} s, {wrong} failed", flush=True)
    return wrong > 0


def _judged(seed: int) -> Outcome:
    """Run one history. Discard its trace, which is too long to send back to the parent process."""
    outcome = history(seed)
    outcome.trace.clear()
    return outcome


if __name__ == "__main__":
    sys.exit(main())
