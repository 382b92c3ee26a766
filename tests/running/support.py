"""Runs `votequorum-ipc run` as a subprocess, and reads its log and the output of its command."""

from __future__ import annotations

import signal
import subprocess
from typing import Self

from harness.host import Host
from harness.waiting import DEADLINE
from tests.cli.command import start
from votequorum_ipc.blocking import Cmap
from votequorum_ipc.testing import SimulatedClusterProxy
from votequorum_ipc.types import ValueType

IGNORES_SIGTERM = """
trap '' TERM
(setsid sh -c 'trap "" TERM; echo child; exec sleep 1000' &)
while :; do sleep 1; done
"""
"""A shell script that ignores SIGTERM. It starts a child in a new session, which ignores SIGTERM too."""


class Run:
    """A running `votequorum-ipc run -- COMMAND`."""

    def __init__(self, node: str | Host, *arguments: str, environment: dict[str, str] | None = None) -> None:
        """`node` is an address, or the host of a real corosync."""
        there = {"host": node} if isinstance(node, Host) else {}
        address = () if isinstance(node, Host) else ("--address", node)
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.process = start("run", *address, *arguments, more=environment or {}, **pipes, **there)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        with self.process:
            self.process.kill()
            self.remaining_stdout()  # The supervisor terminates any remaining processes.

    def expect_stdout(self, line: str) -> None:
        """Read the next line of the command's output, and check that it equals `line`."""
        assert self.process.stdout
        assert self.process.stdout.readline() == line + "\n"

    def wait_for_log(self, part: str) -> str:
        """Wait until `run` logs a line that contains `part`, and return that line."""
        assert self.process.stderr
        lines = []
        for line in self.process.stderr:
            lines.append(line)
            if part in line:
                return line
        raise AssertionError(f"{part!r} is not in {lines}")

    def send(self, number: signal.Signals) -> None:
        """Send a signal to `run` itself."""
        self.process.send_signal(number)

    def remaining_stdout(self) -> str:
        """Read the command's output until every process has closed the pipe."""
        assert self.process.stdout
        return self.process.stdout.read()

    def exit_code(self) -> int:
        """Wait for `run` to exit, and return its exit code."""
        return self.process.wait(DEADLINE)


def shorten_timeouts(cluster: SimulatedClusterProxy) -> None:
    """Shorten the token timeout, so that a failover among three nodes takes 3.5 seconds at most."""
    for node in cluster.config.nodeids:
        with Cmap.initialize(address=cluster.address(node)) as cmap:
            cmap.set("totem.token", 10, ValueType.UINT32)
