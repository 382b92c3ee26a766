"""Measures how long a lock takes to fail over on three real nodes: `python -m tests.running.takeover`.

Each fault is injected on the node that holds the lock. While the command runs, it appends a line to a shared
log every 10 ms. The log therefore shows how long the command was down, and whether it ever ran on two nodes
at once. `--out` writes the results to docs/operations/run.md.
"""

from __future__ import annotations

import contextlib
import re
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import click

from harness import leftovers
from harness.cluster import Cluster, cluster, three_nodes
from harness.config import Config
from harness.host import Process
from harness.waiting import eventually

NAME: Final = "takeover"
COMMAND: Final = """
import sys, time
with open(sys.argv[1], "a", buffering=1) as log:
    while True:
        log.write(f"{time.monotonic()} {sys.argv[2]}\\n")
        time.sleep(0.01)
"""

LONGEST: Final = 120.0
"""How long to wait for some node to restart the command, in seconds."""


class LockCluster:
    """Three nodes with `run --lock` on each, and the log that their commands share."""

    def __init__(self, nodes: Cluster, directory: Path, stop_within: float, *options: str) -> None:
        self.nodes = nodes
        self.log = directory / "shared.log"
        self.log.touch()
        self._directory = directory
        self._options = ["--stop-within", str(stop_within), *options]
        self.runs: dict[int, Process] = {}

    def start(self) -> None:
        """Start `run` on each node where it isn't already running."""
        for node in self.nodes:
            if node.nodeid not in self.runs or not self.runs[node.nodeid].alive:
                work = [sys.executable, "-S", "-c", COMMAND, str(self.log), str(node.nodeid)]
                argv = [sys.executable, "-m", "votequorum_ipc", "run", "--lock", NAME, *self._options]
                log = self._directory / f"run{node.nodeid}.log"
                self.runs[node.nodeid] = node.host.start([*argv, "--", *work], log)

    def lines(self) -> list[tuple[float, int]]:
        """Return the time and node id of each line in the shared log."""
        *lines, _unfinished = self.log.read_text().split("\n")
        return [(float(moment), int(node)) for moment, node in map(str.split, lines)]

    def holder(self) -> int:
        """Wait until some node is running the command, and return that node's id."""
        since = time.monotonic()
        eventually(lambda: self._last()[0] > since, within=LONGEST, otherwise=self.describe)
        return self._last()[1]

    def _last(self) -> tuple[float, int]:
        lines = self.lines()
        return lines[-1] if lines else (0.0, 0)

    def log_of(self, node: int) -> str:
        """Return the log of the `run` process on a node."""
        return (self._directory / f"run{node}.log").read_text()

    def describe(self) -> str:
        """Return the end of every member's log, for use in an error message."""
        return "\n".join([f"{NAME} runs", *(f"{node}: {self.log_of(node)[-2000:]}" for node in self.runs)])

    def measure(self, event: Callable[[LockCluster, int], None]) -> float:
        """Inject a fault on the holder, and return how long the command was down, in seconds."""
        self.holder()
        holder = eventually(self._known_holder, within=LONGEST, otherwise=self.describe)
        happened = time.monotonic()
        event(self, holder)
        eventually(
            lambda: any(node != holder and moment > happened for moment, node in self.lines()),
            within=LONGEST,
            otherwise=self.describe,
        )
        last = max(moment for moment, node in self.lines() if node == holder)
        first = min(moment for moment, node in self.lines() if node != holder and moment > happened)
        return first - last

    def _known_holder(self) -> int:
        """Return the holder's node id, or 0 if some member doesn't know the holder yet.

        Such a member has only just started, and would wait longer than usual before taking over.
        """
        holder = self._last()[1]
        others = [node for node, run in self.runs.items() if node != holder and run.alive]
        heard = all(self.log_of(node).endswith(f"node{holder} holds the lock\n") for node in others)
        return holder if heard else 0

    def heal(self) -> None:
        """Undo all faults, and restart any `run` processes that have exited."""
        for process in self.runs.values():
            process.signal(signal.SIGCONT)
        for node in self.nodes:
            if node.alive:
                node.signal(signal.SIGCONT)
        self.nodes.restore()
        self.start()

    def overlaps(self) -> list[tuple[float, int, int]]:
        """Return the log entries that one node wrote between two entries from another node."""
        lines = sorted(self.lines())
        found = []
        for (_, before), (moment, node), (_, after) in zip(lines, lines[1:], lines[2:], strict=False):
            if before == after != node:
                found.append((moment, node, after))
        return found


@contextlib.contextmanager
def lock_cluster(nodes: Cluster, directory: Path, stop_within: float, *options: str) -> Iterator[LockCluster]:
    """Start `run --lock` on each node, and kill these processes at the end of the block."""
    contenders = LockCluster(nodes, directory, stop_within, *options)
    contenders.start()
    try:
        yield contenders
    finally:
        for run in contenders.runs.values():
            run.signal(signal.SIGKILL)  # The supervisors terminate the commands.
            run.close()


def _terminate_run(contenders: LockCluster, node: int) -> None:
    contenders.runs[node].signal(signal.SIGTERM)


def _kill_run(contenders: LockCluster, node: int) -> None:
    contenders.runs[node].signal(signal.SIGKILL)


def _freeze_run(contenders: LockCluster, node: int) -> None:
    contenders.runs[node].signal(signal.SIGSTOP)


def _isolate(contenders: LockCluster, node: int) -> None:
    contenders.nodes.isolate(node)


def _stop_corosync(contenders: LockCluster, node: int) -> None:
    contenders.nodes[node].signal(signal.SIGTERM)


def _kill_corosync(contenders: LockCluster, node: int) -> None:
    contenders.nodes[node].signal(signal.SIGKILL)


def _freeze_corosync(contenders: LockCluster, node: int) -> None:
    contenders.nodes[node].signal(signal.SIGSTOP)


EVENTS: Final[dict[str, Callable[[LockCluster, int], None]]] = {
    "`run` gets SIGTERM": _terminate_run,
    "`run` is killed": _kill_run,
    "`run` hangs": _freeze_run,
    "the node is isolated": _isolate,
    "corosync is stopped": _stop_corosync,
    "corosync is killed": _kill_corosync,
    "corosync hangs": _freeze_corosync,
}
"""The faults to inject on the node that holds the lock."""

DOCUMENT: Final = Path(__file__).parents[2] / "docs" / "operations" / "run.md"
_TABLE: Final = re.compile(r"(<!-- takeover -->\n).*?(<!-- /takeover -->)", re.DOTALL)


def _row(event: str, seconds: list[float]) -> str:
    shortest, longest = (f"{each:.1f}" for each in (min(seconds), max(seconds)))
    return f"| {event} | {shortest if shortest == longest else f'{shortest} to {longest}'} |\n"


@click.command()
@click.option("--times", default=3, show_default=True, help="How often each event happens.")
@click.option("--out", is_flag=True, help=f"Write the table into {DOCUMENT.name}.")
def main(times: int, out: bool) -> None:
    """Measure failover times with corosync's default timeouts. Each repetition takes several minutes."""
    leftovers.reap()
    table = "| Event on the holder | Seconds |\n|---|--:|\n"
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        config = Config(nodes=three_nodes(), totem={"token": 3000, "token_coefficient": 650})
        nodes = stack.enter_context(cluster(config, Path(directory)))
        with lock_cluster(nodes, Path(directory), stop_within=10) as contenders:
            for name, event in EVENTS.items():
                seconds = []
                for _ in range(times):
                    seconds.append(contenders.measure(event))
                    contenders.heal()
                    click.echo(f"{name}: {seconds[-1]:.2f} s", err=True)
                table += _row(name, seconds)
            overlaps = contenders.overlaps()
    click.echo(table)
    if overlaps:
        raise click.ClickException(f"two nodes ran the command concurrently: {overlaps}")
    if out:
        text = DOCUMENT.read_text(encoding="utf-8")
        DOCUMENT.write_text(_TABLE.sub(lambda found: f"{found[1]}{table}{found[2]}", text), encoding="utf-8")


if __name__ == "__main__":
    main()
