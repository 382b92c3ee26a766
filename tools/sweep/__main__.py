"""Aim faults at the transitions of a quorum device and a lock, and print a report.

Exits with status 1 after a violation that a client can prevent, an incomplete trial, or an interruption.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import signal
import sys
import time
from dataclasses import asdict, replace
from pathlib import Path

from tools.long_run import EXIT_VIOLATION, display, prepare_machine

from .plan import SETUPS, TARGETS, Plan, draw_plans
from .report import Report, Result
from .runner import run_trials, start_workers

_CLUSTERS_PER_CPU = 11
"""A trial takes about 17 s, and 1.3 s of CPU time."""


def main() -> int:
    parser = _parser()
    args = parser.parse_args()
    plans = _plans(args)
    if not plans or args.clusters < 1:
        parser.error("these options select no trial")
    if args.out.exists():
        parser.error(f"{args.out} already exists")
    prepare_machine("the sweep")
    args.out.mkdir(parents=True)
    print(f"seed {args.seed}; the results go to {args.out}", flush=True)
    report = Report(args.seed, planned=len(plans))
    try:
        _sweep(args, plans, report)
    except KeyboardInterrupt:
        print(f"interrupted\n\n{report.text()}")
        return EXIT_VIOLATION
    print(f"\n{report.text()}")
    return EXIT_VIOLATION if report.has_failed else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="tools.sweep", description=__doc__)
    parser.add_argument(
        "--trials", type=int, default=1, help="trials for each transition of the device, and for the lock"
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="seed for the plans")
    parser.add_argument(
        "--only", nargs="+", choices=TARGETS, default=TARGETS, help="sweep these transitions, or the lock"
    )
    parser.add_argument("--setups", nargs="+", choices=SETUPS, default=[*SETUPS], help="use these clusters")
    parser.add_argument("--plan", type=Plan.from_json, help="repeat this plan from a report, --trials times")
    parser.add_argument(
        "--clusters",
        type=int,
        default=_CLUSTERS_PER_CPU * (os.process_cpu_count() or 1),
        help="how many trials run side by side",
    )
    parser.add_argument("--exit-first", action="store_true", help="stop at the first lasting violation")
    parser.add_argument(
        "--out",
        type=Path,
        default=Path("build/sweep", time.strftime("%Y%m%d-%H%M%S")),
        help="a new directory for report.md, trials.jsonl and the logs of the trials with findings",
    )
    return parser


def _plans(args: argparse.Namespace) -> list[Plan]:
    if args.plan:
        return [replace(args.plan, name=f"repeat-{number + 1}") for number in range(args.trials)]
    return list(draw_plans(args.seed, args.trials, list(dict.fromkeys(args.only)), args.setups))


def _sweep(args: argparse.Namespace, plans: list[Plan], report: Report) -> None:
    directory = args.out.resolve()
    clusters = min(args.clusters, len(plans))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with start_workers(clusters) as pool, display(report):
        for result in run_trials(pool, plans, report, directory, clusters):
            _save(result, report, directory)
            if result.violations or result.error:
                print(f"trial {len(report.results)}, {result.describe()}", flush=True)
            if args.exit_first and result.is_lasting:
                return


def _save(result: Result, report: Report, directory: Path) -> None:
    """Keep the files up to date, so that even a sweep that is killed leaves a report."""
    with (directory / "trials.jsonl").open("a") as file:
        print(json.dumps(asdict(result)), file=file)
    draft = directory / "report.tmp"
    draft.write_text(report.text() + "\n")
    draft.replace(directory / "report.md")


if __name__ == "__main__":
    sys.exit(main())
