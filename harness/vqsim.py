"""Drives `corosync-vqsim` one step at a time, without waiting longer than necessary.

We know the ring sequence number of every membership change in advance, and a node only reports that number
after it has sent its state to the others. So once all nodes have reported, all messages have been sent, and
each node only has to read its socket. Each command therefore waits for the reports that it should cause. We
only sleep if the scenario itself calls for time to pass.
"""

from __future__ import annotations

import os
import re
import select
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from votequorum_ipc.check._vqsim.process import vqsim_command
from votequorum_ipc.cluster import ClusterConfig
from votequorum_ipc.cluster.cluster import RING_SEQ_STEP

PARTITIONS = 16
_PATIENCE = 10.0
"""How long we wait for an expected line before we consider vqsim stuck, in seconds."""

_REPORT = re.compile(r"(\d+):(\d+): q=(\d) ring=\[([0-9a-f]+)\.([0-9a-f]+)\] nodes=\[([0-9 ]*)\]")
_REFUSED = "votequorum exec init failed: "


class Stuck(Exception):
    """vqsim didn't print an expected report."""


@dataclass(frozen=True)
class NodeReport:
    """One node's decision: whether it is quorate, on which ring, and with which nodes."""

    nodeid: int
    quorate: bool
    ring_seq: int
    members: frozenset[int]


@dataclass
class Vqsim:
    """A vqsim process. `where` maps each running node to its partition, and `last` to its latest report."""

    config: ClusterConfig
    where: dict[int, int] = field(default_factory=dict)
    last: dict[int, NodeReport] = field(default_factory=dict)
    log: list[str] = field(default_factory=list)
    reports: list[NodeReport] = field(default_factory=list)
    refusals: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._ring_seq = [0] * PARTITIONS
        self._unread = b""

    def __enter__(self) -> Vqsim:
        self._directory = tempfile.TemporaryDirectory(prefix="vqsim-")
        self._process = subprocess.Popen(
            vqsim_command(self.config, Path(self._directory.name)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._stdin, self._stdout = self._process.stdin, self._process.stdout
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._write("exit")
        self._stdin.close()
        try:
            self._process.wait(_PATIENCE)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._stdout.close()
        self._directory.cleanup()

    def up(self, nodeid: int, partition: int) -> None:
        """Start a node. It reports twice: once for its own ring, once for the partition's."""
        self.where[nodeid] = partition
        self._ring_seq[partition] += RING_SEQ_STEP
        start = len(self.reports)
        self._write(f"up {partition}:{nodeid}")
        self._wait(lambda: self._on_ring(partition, start) and self._count(nodeid, start) >= 2)

    def down(self, nodeid: int) -> None:
        """Kill a node."""
        partition = self.where.pop(nodeid)
        self.last.pop(nodeid)
        self._ring_seq[partition] += RING_SEQ_STEP
        start = len(self.reports)
        self._write(f"down {nodeid}")
        quit_line = f":{nodeid}: Quit"
        before = sum(quit_line in line for line in self.log)
        self._wait(
            lambda: sum(quit_line in line for line in self.log) > before and self._on_ring(partition, start)
        )

    def move(self, partition: int, *nodeids: int) -> None:
        """Move nodes to a partition. Every partition forms a new ring."""
        self.where.update(dict.fromkeys(nodeids, partition))
        self._new_rings(f"split {partition}:{','.join(map(str, nodeids))}")

    def join(self, target: int, source: int) -> None:
        """Move all nodes of `source` to `target`. Every partition forms a new ring."""
        self.where.update({nodeid: target for nodeid, at in self.where.items() if at == source})
        self._new_rings(f"join {target} {source}")

    def qdevice(self, nodeid: int, on: bool) -> None:
        """Start or stop a node's device. Every partition resynchronizes, but keeps its current ring."""
        start = len(self.reports)
        self._write(f"qdevice {'on' if on else 'off'} {nodeid}")
        self._wait(lambda: all(self._count(other, start) for other in self.where))

    def read_for(self, seconds: float) -> None:
        """Let real time pass, which drives timers and device polls."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            self._read(left)

    def read_until(self, done: Callable[[], bool]) -> bool:
        """Read until a condition holds. Returns False if it never does."""
        try:
            self._wait(done, 0.06)
        except Stuck:
            return False
        return True

    def _new_rings(self, command: str) -> None:
        self._ring_seq = [seq + RING_SEQ_STEP for seq in self._ring_seq]
        start = len(self.reports)
        self._write(command)
        self._wait(lambda: all(self._on_ring(partition, start) for partition in set(self.where.values())))

    def _on_ring(self, partition: int, start: int) -> bool:
        members = frozenset(nodeid for nodeid, at in self.where.items() if at == partition)
        ring = (self._ring_seq[partition], members)
        return members <= {
            report.nodeid for report in self.reports[start:] if (report.ring_seq, report.members) == ring
        }

    def ring_seq(self, nodeid: int) -> int:
        """Return the sequence number of the ring that a node is in, or is about to join."""
        return self._ring_seq[self.where[nodeid]]

    def _count(self, nodeid: int, start: int) -> int:
        return sum(report.nodeid == nodeid for report in self.reports[start:])

    def _write(self, line: str) -> None:
        try:
            self._stdin.write(line.encode() + b"\n")
            self._stdin.flush()
        except BrokenPipeError as error:
            raise Stuck("\n".join(["corosync-vqsim has exited", *self.log])) from error

    def _wait(self, done: Callable[[], bool], patience: float = _PATIENCE) -> None:
        end = time.monotonic() + patience
        while not done():
            left = end - time.monotonic()
            if left <= 0:
                raise Stuck("\n".join(["corosync-vqsim does not respond", *self.log]))
            self._read(left)

    def _read(self, seconds: float) -> None:
        ready, _, _ = select.select([self._stdout], [], [], seconds)
        if not ready:
            return
        data = os.read(self._stdout.fileno(), 65536)
        if not data:
            raise Stuck("\n".join(["corosync-vqsim has exited", *self.log]))
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            self._take(line.decode(errors="replace"))

    def _take(self, line: str) -> None:
        self.log.append(line)
        if _REFUSED in line:
            self.refusals.append(line.split(_REFUSED)[1])
        found = _REPORT.search(line)
        if found:
            _, nodeid, quorate, _, seq, members = found.groups()
            report = NodeReport(
                int(nodeid), quorate == "1", int(seq, 16), frozenset(map(int, members.split()))
            )
            self.reports.append(report)
            if report.nodeid in self.where:
                self.last[report.nodeid] = report
