"""`python -m bench.imports`: the CPU time of importing the library, relative to importing `construct`.

Both figures are for a whole process, including the start of the interpreter.
"""

from __future__ import annotations

import functools
import os
import sys
import tempfile
from pathlib import Path

import click

from harness.host import ROOT

from .measure import alternate, export, program_cpu_time
from .table import median_ratio

ROUNDS = 20
STATEMENT = "from votequorum_ipc.blocking import Votequorum"


def run(statement: str, source: Path) -> float:
    """Return the CPU time of a program that imports the package from `source`."""
    return program_cpu_time(["env", f"PYTHONPATH={source}", sys.executable, "-P", "-c", statement])


@click.command()
@click.option("--baseline", metavar="COMMIT", help="Also measure the library as it was at this commit.")
def main(baseline: str | None) -> None:
    """Print the median of the per-round ratios."""
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # Otherwise every run would compile the package.
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        sides = {
            "construct": functools.partial(run, "import construct", ROOT),
            "this library": functools.partial(run, STATEMENT, ROOT),
        }
        if baseline:
            source = export(baseline, Path(directory))
            sides[f"this library at {baseline}"] = functools.partial(run, STATEMENT, source)
        results = alternate(ROUNDS, sides)
    construct = results.pop("construct")
    for name, times in results.items():
        print(f"importing {name} takes {median_ratio(times, construct):.2f} times as long as construct")


if __name__ == "__main__":
    main()
