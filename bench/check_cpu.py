"""Compare the CPU time of `votequorum-ipc check` on a 384-node cluster between two installations.

Usage: python -m bench.check_cpu OTHER_PYTHON

OTHER_PYTHON is the interpreter of a virtual environment in which another version is installed. The two
versions run alternately, so that changes in the machine's load affect both equally.
"""

from __future__ import annotations

import argparse
import os
import resource
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

NODES: Final = 384


def corosync_conf() -> str:
    lines = ["totem {", "version: 2", "}", "quorum {", "provider: corosync_votequorum", "}", "nodelist {"]
    for nodeid in range(1, NODES + 1):
        subnet, host = divmod(nodeid, 250)
        lines += ["node {", f"nodeid: {nodeid}", f"ring0_addr: 10.0.{subnet}.{host + 1}", "}"]
    lines.append("}")
    return "\n".join(lines) + "\n"


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(python: Path, file: Path) -> float:
    """Return the CPU time of one run in seconds, including interpreter startup."""
    # An installed package has cached bytecode. Provide a cache even if the checkout is read-only.
    environment = {**os.environ, "PYTHONPYCACHEPREFIX": str(file.parent / "pycache")}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    before = children_cpu_seconds()
    # Run outside the checkout, or `-m` would import the checkout's package with both interpreters.
    command = [str(python), "-m", "votequorum_ipc", "check", file.name]
    subprocess.run(command, cwd=file.parent, env=environment, stdout=subprocess.DEVNULL, check=True)
    return children_cpu_seconds() - before


def main() -> None:
    parser = argparse.ArgumentParser(description="Compare the CPU time of `check` with another version.")
    parser.add_argument("other_python", type=Path, help="the interpreter of the other installation")
    parser.add_argument("--pairs", type=int, default=11, help="the number of paired runs (default: 11)")
    args = parser.parse_args()
    this_python = Path(sys.executable)
    other_python = args.other_python.absolute()

    these = []
    others = []
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "corosync.conf")
        file.write_text(corosync_conf())
        # Warm up the bytecode caches.
        measure(this_python, file)
        measure(other_python, file)
        for _ in range(args.pairs):
            these.append(measure(this_python, file))
            others.append(measure(other_python, file))

    ratios = [this / other for this, other in zip(these, others, strict=True)]
    print(f"check with {NODES} nodes, median CPU time of {args.pairs} paired runs")
    print(f"this version:  {statistics.median(these):.3f} s")
    print(f"other version: {statistics.median(others):.3f} s")
    print(f"ratio:         {statistics.median(ratios):.2f} (range {min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()
