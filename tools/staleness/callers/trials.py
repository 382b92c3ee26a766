"""Runs the callers on one node, injects faults, and measures how long each caller keeps reporting quorum."""

from __future__ import annotations

import contextlib
import enum
import functools
import math
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

from harness.cluster import Cluster
from harness.waiting import eventually

from . import programs
from .programs import INTERVAL

NODE: Final = 3

TOKEN: Final = 3.65
CONSENSUS: Final = 1.2 * TOKEN
_RUN_GRACE: Final = TOKEN + CONSENSUS + 2

_OUTAGE: Final = 12.0
"""How long a fault lasts, in seconds. This is longer than any bound."""

_RECOVERY_TIMEOUT: Final = 60.0

_SCRIPT: Final = f"trap 'echo 1; echo 0; exit' TERM; while :; do echo 1; sleep {INTERVAL} & wait; done"
_RUN: Final = [sys.executable, "-m", "votequorum_ipc", "run", "--", "sh", "-c", _SCRIPT]


class Fault(enum.StrEnum):
    HANG = "hang"
    """corosync is stopped with SIGSTOP."""
    PAUSE = "pause"
    """corosync is stopped until the other nodes have dropped it, and resumes on an isolated node."""
    PARTITION = "partition"


@dataclass(frozen=True)
class Bounds:
    """For how many seconds after a fault the manual allows a caller to report quorum."""

    stopped: float
    """The bound for a hang or a pause."""
    partition: float

    def of(self, fault: Fault) -> float:
        if fault is Fault.PARTITION:
            return self.partition
        return self.stopped


# The bounds of docs/library/reliability.md and docs/operations/run.md.
_ITERATING: Final = Bounds(2.5, TOKEN + 2.5)
_POLLING: Final = Bounds(_ITERATING.stopped + 2 * INTERVAL, _ITERATING.partition + 2 * INTERVAL)
_QUERYING: Final = Bounds(0, TOKEN + 1.5)
_RUNNING: Final = Bounds(_RUN_GRACE, TOKEN + CONSENSUS)
_STARTING: Final = Bounds(0, TOKEN + CONSENSUS)


@dataclass
class Caller:
    """A caller, and its timestamped reports."""

    name: str
    bounds: Bounds
    reports: list[tuple[float, bool]] = field(default_factory=list)

    def report(self, quorate: bool) -> None:
        self.reports.append((time.monotonic(), quorate))

    def times(self, quorate: bool, start: float, end: float = math.inf) -> list[float]:
        """Return the times of the reports of one state within a period, relative to its start."""
        return [at - start for at, reported in self.reports if reported == quorate and start < at < end]

    def is_quorate_since(self, start: float) -> bool:
        return bool(self.times(True, start)) and self.reports[-1][1]


@dataclass(frozen=True)
class Measurement:
    """The outcome of one trial for one caller, in seconds."""

    caller: Caller
    stale: float
    """From the fault to the last report of quorum."""
    recovery: float
    """From the repair to the next report of quorum."""


class Trials:
    """The callers on `NODE`. They run until `stack` is closed."""

    def __init__(self, nodes: Cluster, stack: contextlib.ExitStack) -> None:
        self._nodes = nodes
        self._idle = threading.Event()
        threads = {
            "next_view(timeout=1)": (
                _ITERATING,
                functools.partial(programs.next_view, timeout=1, interval=0),
            ),
            "wait_for(anext(w), 2)": (_ITERATING, functools.partial(programs.wait_for, timeout=2)),
            "next_view(timeout=0)": (
                _POLLING,
                functools.partial(programs.next_view, timeout=0, interval=INTERVAL),
            ),
            "idle watcher": (_QUERYING, functools.partial(programs.current, idle=self._idle)),
            "new watcher": (_QUERYING, programs.new_watchers),
            "patience=30": (_QUERYING, functools.partial(programs.current, patience=30)),
        }
        self.callers = []
        for name, (bounds, program) in threads.items():
            caller = Caller(name, bounds)
            stack.enter_context(self._thread(caller, program))
            self.callers.append(caller)
        frozen, run = Caller("frozen watcher", _QUERYING), Caller("run", _RUNNING)
        self._frozen = stack.enter_context(self._process(frozen, [sys.executable, "-m", programs.__name__]))
        stack.enter_context(self._process(run, _RUN))
        self.callers += [frozen, run]
        self._wait_until_quorate(self.callers, time.monotonic())

    def measure(self, fault: Fault) -> list[Measurement]:
        """Inject a fault, repair it, and wait until every caller reports quorum again."""
        late_run = Caller("run, started late", _STARTING)
        callers = [*self.callers, late_run]
        with contextlib.ExitStack() as stack:
            self._idle.set()
            started_at = self._inject(fault)
            stack.enter_context(self._process(late_run, _RUN))
            self._wait_during_fault(fault)
            repaired_at = time.monotonic()
            self._nodes[NODE].signal(signal.SIGCONT)
            self._nodes.heal()
            self._nodes.wait_agreed(within=_RECOVERY_TIMEOUT)
            self._wait_until_quorate(callers, repaired_at)
        return [
            Measurement(
                caller,
                stale=max(caller.times(True, started_at, repaired_at), default=0),
                recovery=min(caller.times(True, repaired_at)),
            )
            for caller in callers
        ]

    def _inject(self, fault: Fault) -> float:
        if fault is Fault.PARTITION:
            self._nodes.isolate(NODE)
        else:
            self._nodes[NODE].signal(signal.SIGSTOP)
        if fault is Fault.PAUSE:
            self._frozen.send_signal(signal.SIGSTOP)
        return time.monotonic()

    def _wait_during_fault(self, fault: Fault) -> None:
        time.sleep(_OUTAGE / 2)
        if fault is Fault.PAUSE:
            self._nodes.isolate(NODE)
            time.sleep(_OUTAGE / 2)
            self._nodes[NODE].signal(signal.SIGCONT)
            self._frozen.send_signal(signal.SIGCONT)
        self._idle.clear()
        time.sleep(_OUTAGE / 2)

    def _wait_until_quorate(self, callers: list[Caller], since: float) -> None:
        def waiting() -> list[str]:
            return [caller.name for caller in callers if not caller.is_quorate_since(since)]

        eventually(lambda: not waiting(), within=_RECOVERY_TIMEOUT, otherwise=lambda: f"{waiting()} recover")

    @contextlib.contextmanager
    def _thread(
        self, caller: Caller, program: Callable[[programs.Report, threading.Event], None]
    ) -> Iterator[None]:
        stop = threading.Event()

        def run_on_node() -> None:
            with self._nodes[NODE].namespace():
                program(caller.report, stop)

        thread = threading.Thread(target=run_on_node, name=caller.name)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    @contextlib.contextmanager
    def _process(self, caller: Caller, argv: list[str]) -> Iterator[subprocess.Popen[str]]:
        """Run a caller that prints 1 or 0 for each report."""
        command = self._nodes[NODE].host.command(argv)
        with subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        ) as process:

            def read() -> None:
                for line in process.stdout:
                    caller.report(line.strip() == "1")

            reader = threading.Thread(target=read)
            reader.start()
            try:
                yield process
            finally:
                process.terminate()
                process.send_signal(signal.SIGCONT)
                reader.join()
