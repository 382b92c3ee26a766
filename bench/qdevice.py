"""Compare the CPU time of `qdevice run --interval 0.1` with that of another checkout.

    python -m bench.qdevice OTHER_CHECKOUT/.venv/bin/python

Both devices run concurrently, each on its own node of a simulated cluster, so that they see the same load.
The time includes their supervisors and commands, but not their startup.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from votequorum_ipc._process.procfs import descendants_of
from votequorum_ipc.testing import DeviceConfig, simulated_cluster_in_process

INTERVAL = 0.1
WARM_UP_SECONDS = 1.0


@contextlib.contextmanager
def run_device(python: str, address: str) -> Iterator[int]:
    """Start a device, wait for its first vote, and yield its pid."""
    options = ["--name", "bench", "--exec", "true", "--interval", str(INTERVAL), "--address", address]
    argv = [python, "-m", "votequorum_ipc", "qdevice", "run", *options]
    with tempfile.TemporaryDirectory() as directory:
        environment = {**os.environ, "RUNTIME_DIRECTORY": directory}
        # Run outside this checkout, which would otherwise come first in sys.path.
        with subprocess.Popen(argv, cwd=directory, env=environment, stdout=subprocess.PIPE) as device:
            try:
                assert device.stdout is not None
                if b"bench votes" not in device.stdout.readline():
                    sys.exit(f"the device did not vote with {python}")
                yield device.pid
            finally:
                device.terminate()
                device.wait()


def tree_cpu_time(root: int) -> float:
    """Return the CPU seconds of a process and all its descendants, including those that have exited."""
    ticks = 0
    for pid in (root, *descendants_of(root)):
        with contextlib.suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
    return ticks / os.sysconf("SC_CLK_TCK")


def measure_pair(pythons: tuple[str, str], seconds: float) -> list[float]:
    """Return the CPU seconds per decision for each interpreter."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(simulated_cluster_in_process(nodes=2, device=DeviceConfig(votes=1)))
        pids = []
        for node, python in enumerate(pythons, start=1):
            pids.append(stack.enter_context(run_device(python, cluster.address(node))))
        time.sleep(WARM_UP_SECONDS)
        before = [tree_cpu_time(pid) for pid in pids]
        time.sleep(seconds)
        after = [tree_cpu_time(pid) for pid in pids]
    decisions = seconds / INTERVAL
    return [(end - start) / decisions for start, end in zip(before, after, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("other_python", type=Path, help="the Python of the checkout to compare with")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=20.0, help="the duration of each pair")
    arguments = parser.parse_args()

    pythons = (sys.executable, str(arguments.other_python.absolute()))
    ratios = []
    for _ in range(arguments.pairs):
        ours, theirs = measure_pair(pythons, arguments.seconds)
        ratios.append(ours / theirs)
        print(f"CPU time per decision: {ours * 1000:.2f} ms here, {theirs * 1000:.2f} ms there")
    print(f"median ratio: {statistics.median(ratios):.2f}")


if __name__ == "__main__":
    main()
