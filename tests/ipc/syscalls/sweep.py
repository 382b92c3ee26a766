"""Runs the cases and checks their outcomes.

First we trace a scenario without faults, and count how often it makes each system call. That gives us the
cases. Then we run each case with strace attached to the subject's child. We check for leaks from outside the
process: in /proc while the child waits, and in /dev/shm after it has exited.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import trio

from harness.host import ROOT
from harness.waiting import eventually_async

from .faults import FAULTS, NEVER_FAIL

SCENARIO_TIMEOUT: Final = 20.0
"""The timeout for a scenario, in seconds. Most take a fraction of a second, but some need a few retries."""

_CALL: Final = re.compile(r"(?<= )[a-z]\w*\(.*")


@dataclass(frozen=True)
class Case:
    """One run: the nth call of this kind fails with this error."""

    scenario: str
    call: str
    error: str
    number: int

    def __str__(self) -> str:
        return f"{self.scenario}: {self.call} number {self.number} fails with {self.error}"


@dataclass(frozen=True)
class Outcome:
    """The outcome of a run."""

    failures: tuple[str, ...]
    """The exception types that were raised, if any. Subclasses of `CsError` are reported as `CsError`."""
    text: str
    descriptors: int
    mappings: int
    injected: bool
    """Whether the call that should fail was made."""


class Subject:
    """The process that forks a child for each case."""

    def __init__(self, process: trio.Process, directory: Path) -> None:
        """For internal use; call `subject` instead."""
        self._process = process
        self._directory = directory
        self._buffer = b""

    async def trace(self, scenario: str) -> list[str]:
        """Run a scenario without a fault; return its calls, as strace prints them."""
        outcome, trace = await self._run(scenario, [])
        assert not outcome.failures, f"{scenario} fails without a fault: {outcome.text}"
        return [call[0] for line in trace if (call := _CALL.search(line))]

    async def run(self, case: Case) -> Outcome:
        """Run a case."""
        inject = f"inject={case.call}:error={case.error}:when={case.number}"
        outcome, _ = await self._run(case.scenario, ["-e", f"trace={case.call}", "-e", inject])
        return outcome

    async def _run(self, scenario: str, options: Sequence[str]) -> tuple[Outcome, list[str]]:
        file = self._directory / "trace"
        await self._send(scenario)
        pid = int((await self._receive())["pid"])
        before = _open_resources(pid)
        # Pids get reused, so a killed daemon may have left files for an earlier process with this pid.
        stale_files = _shared_directories(pid)
        async with _traced(pid, file, options):
            await self._send("go")
            with trio.move_on_after(SCENARIO_TIMEOUT) as limit:
                message = await self._receive()
            if limit.cancelled_caught:
                message, after = (
                    {"outcome": ["hangs"], "text": f"timed out after {SCENARIO_TIMEOUT:g} s"},
                    before,
                )
                os.kill(pid, signal.SIGKILL)
            else:
                after = _open_resources(pid)
                await self._send("end")
        await self._receive()
        await eventually_async(
            lambda: _shared_directories(pid) <= stale_files, otherwise="shared files removed"
        )
        trace = file.read_text(errors="replace").splitlines()
        outcome = Outcome(
            failures=tuple(message["outcome"]),
            text=message["text"],
            descriptors=after[0] - before[0],
            mappings=after[1] - before[1],
            injected=any("(INJECTED)" in line for line in trace),
        )
        return outcome, trace

    async def _send(self, line: str) -> None:
        assert self._process.stdin
        await self._process.stdin.send_all(f"{line}\n".encode())

    async def _receive(self) -> Any:
        assert self._process.stdout
        while b"\n" not in self._buffer:
            more = await self._process.stdout.receive_some()
            assert more, "the process under test exited unexpectedly"
            self._buffer += more
        line, _, self._buffer = self._buffer.partition(b"\n")
        return json.loads(line)


def _shared_directories(pid: int) -> set[Path]:
    """The directories of the files that a client process shares with its daemons."""
    return {*Path("/dev/shm").glob(f"qb-*-{pid}-*-*")}


@contextlib.asynccontextmanager
async def subject(address: str | None = None, command: Sequence[str] = ()) -> AsyncIterator[Subject]:
    """Start a subject that connects to `address`. `command` is a prefix, such as `Host.command([])`."""
    argv = [
        *command,
        sys.executable,
        "-m",
        "tests.ipc.syscalls.subject",
        *([address] if address else []),
    ]
    with tempfile.TemporaryDirectory() as directory:
        environment = {
            **os.environ,
            "PYTHONPATH": str(ROOT),
            # Small allocations must not request memory from the kernel in the middle of a scenario.
            "MALLOC_TOP_PAD_": str(64 << 20),
            # Keep the quorum device's state files out of /run.
            "RUNTIME_DIRECTORY": directory,
        }
        process = await trio.lowlevel.open_process(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment
        )
        try:
            yield Subject(process, Path(directory))
        finally:
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()


@contextlib.asynccontextmanager
async def _traced(pid: int, file: Path, options: Sequence[str]) -> AsyncIterator[None]:
    """Attach strace to a process until that process exits."""
    argv = ["strace", "-f", "-p", str(pid), "-o", str(file), *options]
    strace = await trio.lowlevel.open_process(argv, stderr=subprocess.PIPE)
    assert strace.stderr
    try:
        output = b""
        while b" attached" not in output:
            more = await strace.stderr.receive_some()
            assert more, f"strace cannot attach: {output.decode()}"
            output += more
        yield
        await strace.wait()
    finally:
        strace.kill()
        with trio.CancelScope(shield=True):
            await strace.wait()
            await strace.stderr.aclose()


def _open_resources(pid: int) -> tuple[int, int]:
    """Return how many file descriptors and shared-memory mappings a process has."""
    maps = Path(f"/proc/{pid}/maps").read_text().splitlines()
    return len(list(Path(f"/proc/{pid}/fd").iterdir())), sum("/dev/shm/qb-" in line for line in maps)


def cases(scenario: str, trace: Sequence[str]) -> list[Case]:
    """Every case of a scenario with this trace."""
    counts = _count_calls(trace)
    return [
        Case(scenario, call, error, number)
        for call, errors in FAULTS.items()
        for error in errors
        for number in range(1, counts[call] + 1)
    ]


def unlisted(trace: Sequence[str]) -> list[str]:
    """Return the system calls in a trace that `faults` doesn't list, and that therefore have no cases."""
    return sorted(_count_calls(trace).keys() - FAULTS.keys() - NEVER_FAIL)


def _count_calls(trace: Sequence[str]) -> Counter[str]:
    return Counter(call.partition("(")[0] for call in trace)


def verdict(case: Case, outcome: Outcome) -> str | None:
    """Return a description of what is wrong with an outcome, or None if it is acceptable."""
    if any(failure != "CsError" for failure in outcome.failures):
        return f"{case}: {', '.join(outcome.failures)}: {outcome.text}"
    if outcome.descriptors or outcome.mappings:
        return f"{case}: left {outcome.descriptors} descriptors, {outcome.mappings} mappings; {outcome.text}"
    return None
