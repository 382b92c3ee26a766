"""Run the clients against a private corosync, and measure the CPU time of both ends.

Everything runs on one CPU. The CPU time then equals the wall time on an idle machine, and other load has
little effect on it.
"""

from __future__ import annotations

import collections
import contextlib
import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from harness.config import Config, Device, Node
from harness.daemon import Daemon, one_node
from harness.host import ROOT

from .table import Rounds, Row

BACKENDS: Final = ("blocking", "logging", "asyncio", "trio")

CTYPES_COMMANDS: Final = ("getinfo", "connect", "once", "memory")

RECEIVE_COMMANDS: Final = ("receive", "receive_batches")
"""Before these commands, a C program sends the messages. Sending is not part of the measurement."""

CALL_DIVISORS: Final = {"mcast": 3, "mcast_tasks": 3, "connect": 20, "trackstart": 5, "once": 200}
"""Slow commands are repeated less often than `getinfo`, by these factors."""


def cpu_time(pid: int) -> int:
    """Return the CPU time that a process has used, in nanoseconds."""
    tasks = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(task.read_text().split()[0]) for task in tasks)


def pin(pid: int, cpu: int) -> None:
    """Restrict all threads of a process to one CPU."""
    for task in Path(f"/proc/{pid}/task").iterdir():
        os.sched_setaffinity(int(task.name), {cpu})


def program_cpu_time(argv: list[str]) -> float:
    """Run a program, and return the CPU time that it used, in microseconds."""
    before = _children_cpu_time()
    subprocess.run(argv, stdout=subprocess.DEVNULL, check=True)
    return _children_cpu_time() - before


class Clients:
    """The running clients of one daemon, by name."""

    def __init__(
        self, daemon: Daemon, c_client: str, baseline: Path | None, stack: contextlib.ExitStack
    ) -> None:
        self._daemon = daemon
        self._argv = {"C": [c_client], "ctypes": _python_client(ROOT, "ctypes")}
        self._argv["unlocked"] = _python_client(ROOT, "unlocked")
        for backend in BACKENDS:
            self._argv[backend] = _python_client(ROOT, backend)
            if baseline:
                self._argv[f"baseline {backend}"] = _python_client(baseline, backend)
        self._running = {}
        for name, argv in self._argv.items():
            process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.callback(process.wait)
            assert process.stdin
            stack.callback(process.stdin.close)
            self._running[name] = process
            self.run(name, "getinfo", 1)  # corosync registers one device at a time, so wait for the start.

    def pids(self) -> list[int]:
        """Return the process ids of all clients."""
        return [process.pid for process in self._running.values()]

    def run(self, name: str, command: str, calls: int) -> float:
        """Return the CPU time per call in microseconds, or for "memory" the shared memory in KiB."""
        process = self._running[name]
        if command == "memory":
            files = Path("/dev/shm").glob(f"qb-{self._daemon.pid}-{process.pid}-*/*votequorum*")
            by_connection = collections.Counter[Path]()
            for file in files:
                by_connection[file.parent] += file.stat().st_blocks
            return max(by_connection.values()) / 2
        count = max(1, calls // CALL_DIVISORS.get(command, 1))
        if command == "once":
            return self.start([*self._argv[name], "once"], count)
        if command in RECEIVE_COMMANDS:
            subprocess.run([*self._argv["C"], "send", str(process.pid), str(count)], check=True)
        before = cpu_time(self._daemon.pid) + cpu_time(process.pid)
        self._execute(name, command, count)
        return (cpu_time(self._daemon.pid) + cpu_time(process.pid) - before) / count / 1e3

    def _execute(self, name: str, command: str, count: int) -> None:
        process = self._running[name]
        assert process.stdin
        assert process.stdout
        process.stdin.write(f"{command} {count}\n")
        process.stdin.flush()
        if not process.stdout.readline():
            raise RuntimeError(f"the {name} client exited during {command}")

    def start(self, argv: list[str], count: int) -> float:
        """Return the CPU time of one run of a program, in microseconds."""
        before = cpu_time(self._daemon.pid)
        programs = sum(program_cpu_time(argv) for _ in range(count))
        return (programs + (cpu_time(self._daemon.pid) - before) / 1e3) / count

    def sides(self, row: Row, calls: int) -> dict[str, Callable[[], float]]:
        """Return, for each column of a row, the function that measures one round."""
        sides = {"ours": lambda: self.run(row.backend, row.command, calls)}
        if f"baseline {row.backend}" in self._running:
            sides["baseline"] = lambda: self.run(f"baseline {row.backend}", row.command, calls)
        if row.others:
            sides["C"] = lambda: self.run("C", row.others, calls)
        if row.others in CTYPES_COMMANDS:
            sides["ctypes"] = lambda: self.run("ctypes", row.others, calls)
        if row.tool:
            sides["tool"] = lambda: self.start(row.tool.split(), max(1, calls // CALL_DIVISORS["once"]))
        return sides


def _python_client(source: Path, backend: str) -> list[str]:
    """Return the command line of a client that imports the package from `source`."""
    program = Path(__file__).with_name("clients.py")
    return ["env", f"PYTHONPATH={source}", sys.executable, "-P", str(program), backend]


def export(commit: str, directory: Path) -> Path:
    """Extract the package as it was at a commit, and return the directory to import it from."""
    command = ["git", "archive", commit, "votequorum_ipc"]
    archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "--extract"], cwd=directory, input=archive, check=True)
    return directory


def _children_cpu_time() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1e6


def alternate[Key](rounds: int, sides: Mapping[Key, Callable[[], float]]) -> dict[Key, list[float]]:
    """Measure each side once per round, in alternating order. An extra first round is a warm-up."""
    results: dict[Key, list[float]] = {name: [] for name in sides}
    order = list(sides)
    for _ in range(rounds + 1):
        for name in order:
            results[name].append(sides[name]())
        order.reverse()
    return {name: each[1:] for name, each in results.items()}


def measure_table(
    rounds: int, rows: Mapping[Row, Mapping[str, Callable[[], float]]]
) -> list[tuple[Row, Rounds]]:
    """Measure each side of each row once per round.

    A virtual machine changes its speed for seconds at a time, even if it is idle. Rows are therefore only
    comparable if their rounds cover the same period.
    """
    cells = {}
    for row, sides in rows.items():
        for name, measure in sides.items():
            cells[row, name] = measure
    results = alternate(rounds, cells)
    return [(row, {name: results[row, name] for name in sides}) for row, sides in rows.items()]


@contextlib.contextmanager
def daemon_with_clients(baseline: str | None = None) -> Iterator[Clients]:
    """Start a corosync and all clients on one CPU. `baseline` is a commit to compare with."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        source, c_client = Path(__file__).with_name("client.c"), str(directory / "client")
        subprocess.run(["cc", "-O2", str(source), "-lvotequorum", "-lcpg", "-o", c_client], check=True)
        # With two votes of three, the node stays quorate while the device is not being polled.
        config = Config(nodes=(Node(1, votes=2),), device=Device(votes=1))
        daemon = stack.enter_context(one_node(config, directory))
        stack.enter_context(daemon.host.namespace())
        clients = Clients(daemon, c_client, export(baseline, directory) if baseline else None, stack)
        for pid in (daemon.pid, *clients.pids()):
            pin(pid, max(os.sched_getaffinity(0)))
        yield clients
