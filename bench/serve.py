"""Compare the CPU time of `votequorum-ipc serve` with that of another checkout.

Usage: `python -m bench.serve OTHER_PYTHON`, where OTHER_PYTHON is the interpreter of the other checkout's
virtual environment. Each run starts a cluster, waits until it has settled, and exits. The two checkouts
take turns, so that both see the same load.
"""

from __future__ import annotations

import argparse
import os
import resource
import statistics
import subprocess
import sys
import tempfile


def children_cpu_time() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(python: str, options: list[str]) -> float:
    """Return the CPU time of one run, in seconds."""
    command = [python, "-m", "votequorum_ipc", "serve", "--prefix", f"bench-{os.getpid()}", *options]
    before = children_cpu_time()
    # In the current directory, both interpreters would import the same package.
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run(command, input=b"exit\n", stdout=subprocess.DEVNULL, cwd=directory, check=True)
    return children_cpu_time() - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("other_python", type=os.path.abspath, help="the other checkout's interpreter")
    parser.add_argument("--nodes", type=int, default=384, help="cluster size (default: %(default)s)")
    parser.add_argument("--pairs", type=int, default=3, help="number of paired runs (default: %(default)s)")
    arguments = parser.parse_args()

    for label, options in {"serve": [], "serve --immediate": ["--immediate"]}.items():
        options += ["--nodes", str(arguments.nodes)]
        ratios = []
        for _ in range(arguments.pairs):
            other = measure(arguments.other_python, options)
            this = measure(sys.executable, options)
            ratios.append(this / other)
            print(f"{label}: {this:.2f} s here, {other:.2f} s in the other checkout")
        print(f"{label}: median ratio {statistics.median(ratios):.2f}")


if __name__ == "__main__":
    main()
