"""Run the soak test and print a report. Exits with status 1 if an invariant was violated."""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
from pathlib import Path

from tools.long_run import EXIT_VIOLATION, display, prepare_machine

from .chaos import soak
from .report import Report


def main() -> int:
    parser = argparse.ArgumentParser(prog="tools.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1.0, help="duration of the test")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="seed for the faults")
    parser.add_argument("--keep", type=Path, help="keep the logs and client reports in this directory")
    args = parser.parse_args()
    prepare_machine("the soak test")
    report = Report(args.minutes, args.seed)
    with tempfile.TemporaryDirectory() as temporary, display(report):
        directory = args.keep or Path(temporary)
        directory.mkdir(parents=True, exist_ok=True)
        soak(report, directory)
    print(report.text())
    return EXIT_VIOLATION if report.violations else 0


if __name__ == "__main__":
    sys.exit(main())
