"""Check that an authorized client can't crash corosync, or make it unresponsive for more than 5 s.

A case is a sequence of steps. A step can:

- connect to one of corosync's services
- send a valid or malformed request
- send notification bytes or set counters that don't match the chunks in the ring
- corrupt shared memory
- abort a handshake
- disconnect early

After each sequence, a well-behaved client sends a query, first while the attacker's connections are
open and again after they are closed. The case fails if the daemon dies, hangs, or refuses that client.

The daemon runs in its own namespaces (`harness`) with a memory limit, and is restarted when it dies. If a
daemon fails after it has handled several sequences, we retry the last sequence on fresh daemons. If they
survive, the failure may depend on earlier sequences, so we replay everything that the failed daemon received.
If that doesn't reproduce the failure either, we write those steps to `unrepeated.txt`.
"""

from __future__ import annotations

import contextlib
import re
import resource
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, Literal

from fuzz.edges import Edges, edges_of_daemons
from fuzz.findings import resembled
from fuzz.known import Known, signature, without_violations
from fuzz.target import Target
from harness import leftovers
from harness.config import Config, Device
from harness.daemon import Daemon
from harness.host import Host
from protocol_specs import conversations
from votequorum_ipc.errors import CsError, Timeout
from votequorum_ipc.fuzzing._hostile_client.probe import is_served
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.strategies.attacks import attacks
from votequorum_ipc.strategies.steps import Close, Connect, Step

PROBE_TIMEOUT: Final = 5.0
"""How long to wait for corosync to respond to the well-behaved client, in seconds."""

EXIT_TIMEOUT: Final = 3.0
"""How long to wait for a crashing daemon to exit, in seconds.

This can take a moment, because corosync dumps its blackbox before it exits.
"""

MAX_EXTRA_MEMORY: Final = 1 << 30
"""How many bytes of address space the daemon may allocate after start-up."""

TRIALS: Final = 3
"""How many times to try to reproduce a failure, since it may depend on a race."""

SHRINK_TIMEOUT: Final = 120.0
"""The time limit for shrinking a failing sequence, in seconds."""

REPEAT_TIMEOUT: Final = 25.0
"""The time limit for reproducing a failure, in seconds. This must stay well below `clock.CASE_TIMEOUT`."""

NOT_REPRODUCED: Final = "no failure under strace"

CASES_PER_DAEMON: Final = 100

UNREPEATED: Final = "unrepeated.txt"
"""The file for failures that could not be reproduced."""

# hypothesis would generate matches of a raw literal, and corosync may log them.
_SANITIZER: Final = re.compile("^.*(ERROR: \\w+Sanitizer|runtime error): ", re.MULTILINE)
_REQUESTED_SHUTDOWN: Final = re.compile(r"was shut down by sysadmin|Killed by node")


class CorosyncFailed(AssertionError):
    """The daemon stopped working after a sequence of steps."""


class Died(CorosyncFailed):
    """The daemon has exited."""


class Hung(CorosyncFailed):
    """The daemon is running, but does not respond."""


class Refused(CorosyncFailed):
    """The daemon is still running, but it rejected a well-behaved client."""


class Corosync:
    """A fuzzing session that attacks a real corosync daemon, and restarts the daemon when necessary."""

    def __init__(self, daemon: Daemon, edges: Edges | None = None) -> None:
        self.daemon = daemon
        self.edges = edges
        self.known = Known()
        self.journal: list[tuple[Step, ...]] = []
        """The sequences of steps that we have run since the daemon was started."""
        self._directory: Path | None = None
        self._histories: dict[tuple[Step, ...], tuple[Step, ...]] = {}
        """Some cases only fail because of the cases that ran before them. This maps each such case to the
        full list of steps that reproduces the failure."""

    def keep_in(self, directory: Path) -> None:
        """Load the known failures from `directory`, and save new ones there.

        Failures that we can't reproduce are saved in the same directory, in a separate file.
        """
        self._directory = directory
        self.known.keep_in(directory)

    def check(self, case: tuple[Step, ...]) -> None:
        """Perform the steps in `case`, even if they trigger a known bug.

        If the daemon fails after it has handled earlier cases, we try to reproduce the failure on a fresh
        daemon. We first run this case alone, and then together with the earlier cases.

        Raises:
            CorosyncFailed: If the steps make a fresh daemon fail, with or without the earlier cases.
        """
        if len(self.journal) >= CASES_PER_DAEMON or not self.daemon.alive:
            self.restart()
        failure = self.run_steps(case)
        if failure is None:
            return
        sequences = self.journal
        self.restart()
        if len(sequences) > 1:
            until = time.monotonic() + REPEAT_TIMEOUT
            history = concatenate(sequences)
            repeated = self._try_on_fresh_daemon(case, until, TRIALS)
            if repeated is None and (repeated := self._try_on_fresh_daemon(history, until, TRIALS)):
                self._histories[case] = history
            self.restart()
            if repeated is None:
                self._save_unreproduced(failure, history)
                return
            failure = repeated
        raise failure

    def run_steps(self, steps: tuple[Step, ...]) -> CorosyncFailed | None:
        """Perform the steps, and return the failure, or None if the daemon still works.

        We probe the daemon twice: before and after we close the attacker's connections.
        """
        self.journal.append(steps)
        attacker = Attacker()
        with self.daemon.namespace():
            try:
                attacker.perform(steps)
                failure = failure_of(self.daemon)
            finally:
                attacker.close()
            failure = failure or failure_of(self.daemon)
        if failure and self._shut_down_on_request():
            return None
        return failure

    def _shut_down_on_request(self) -> bool:
        return not self.daemon.alive and bool(_REQUESTED_SHUTDOWN.search(self.daemon.log_tail(30)))

    def summary(self) -> str:
        """Stop the daemon, and report its edge coverage if it is instrumented."""
        self._stop()
        if self.edges and self._has_coverage():
            return f"{self.edges.reached:,} edges"
        return ""

    def _has_coverage(self) -> bool:
        if self.edges:
            self.edges.take()
        return bool(self.edges and self.edges.reached)

    def _stop(self) -> None:
        # An instrumented daemon saves its line coverage only on a clean exit, which takes a second.
        if self._has_coverage() and self.daemon.alive:
            self.daemon.stop()
        self.daemon.discard()

    def restart(self) -> None:
        """Replace the daemon with a fresh one."""
        self._stop()
        self.daemon.log.unlink(missing_ok=True)
        self.daemon.start()
        self.daemon.wait_ready()
        limit_memory(self.daemon.pid)
        self.journal = []

    def _save_unreproduced(self, failure: CorosyncFailed, history: tuple[Step, ...]) -> None:
        if self._directory is None:
            return
        self._directory.mkdir(parents=True, exist_ok=True)
        with (self._directory / UNREPEATED).open("a") as file:
            print(f"# {type(failure).__name__}: {failure}".replace("\n", "\n# "), file=file)
            print(f"STEPS = {history!r}\n", file=file)

    # --- Continuing after a failure ---

    def unknown_part(self, case: tuple[Step, ...]) -> tuple[Step, ...]:
        """Remove any steps that would trigger a known bug."""
        return self.known.unknown_part(case)

    def label(self, case: tuple[Step, ...]) -> str:
        """Return a label for the known bugs that this case would trigger, or "" if there are none."""
        return self.known.label(case)

    def learn(self, case: tuple[Step, ...], until: float) -> tuple[tuple[Step, ...], str]:
        """Shrink a failing case. If we can then reproduce the failure twice, add it to the known bugs.

        Returns:
            The shrunk case, and a report that shows which signals the daemon received and what it logged.
            If the deadline `until` leaves no time for a trial, the report says so instead.
        """
        steps = self.shrink(self._histories.pop(case, case), until)
        combination = signature(steps)
        report = ""
        for _ in range(TRIALS):
            if time.monotonic() > until:
                break
            self.restart()
            report = self.trace_failure(steps)
            if NOT_REPRODUCED not in report:
                if self._try_on_fresh_daemon(steps, until):
                    self.known.add(combination)
                break
        self.restart()
        features = f"features: {sorted(combination)}"
        if not report:
            return steps, f"looks like: unknown; time ran out before the failure was analyzed\n{features}"
        report = f"{features}\n{report}"
        known = resembled(report, self.daemon.config.transport)
        return steps, f"looks like: {', '.join(known) or 'none of the known bugs'}\n{report}"

    def shrink(self, steps: tuple[Step, ...], until: float) -> tuple[Step, ...]:
        """Find a minimal subset of the steps that still makes a fresh daemon fail.

        We try removing long runs of steps first, and then shorter runs. We keep trying to remove single steps
        until nothing changes, because a race can make a step look necessary. Finally, we try resetting the
        transport parameters of each remaining step to valid values. Shrinking stops at the deadline `until`.
        """
        until = min(until, time.monotonic() + SHRINK_TIMEOUT)
        run_length = max(len(steps) // 2, 1)
        while run_length:
            before = steps
            index = 0
            while index < len(steps) and time.monotonic() < until:
                fewer = steps[:index] + steps[index + run_length :]
                if fewer and self._try_on_fresh_daemon(fewer, until):
                    steps = fewer
                else:
                    index += run_length
            if run_length > 1 or steps == before:
                run_length //= 2
        for index, step in enumerate(steps):
            simpler = (*steps[:index], without_violations(step), *steps[index + 1 :])
            if simpler != steps and self._try_on_fresh_daemon(simpler, until, TRIALS):
                steps = simpler
        return steps

    def _try_on_fresh_daemon(
        self, steps: tuple[Step, ...], until: float, trials: int = 1
    ) -> CorosyncFailed | None:
        """Try the steps on up to `trials` fresh daemons, and return the first failure."""
        for _ in range(trials):
            if time.monotonic() > until:
                break
            if self.journal or not self.daemon.alive:
                self.restart()
            if failure := self.run_steps(steps):
                return failure
        return None

    def trace_failure(self, steps: tuple[Step, ...]) -> str:
        """Perform the steps under strace. Return the signals the daemon received and the end of its log."""
        trace = self.daemon.directory / "strace"
        argv = ["strace", "-f", "-p", str(self.daemon.pid), "-e", "trace=none", "-o", str(trace)]
        with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as strace:
            assert strace.stderr
            strace.stderr.readline()  # Wait for strace's "attached" message.
            try:
                failure = self.run_steps(steps)
            finally:
                strace.send_signal(signal.SIGINT)
        signals = [line for line in trace.read_text().splitlines() if "SIG" in line]
        kind = type(failure).__name__ if failure else NOT_REPRODUCED
        return "\n".join([f"outcome: {kind}", *signals[:8], end_of_log(self.daemon)])


def concatenate(history: Sequence[tuple[Step, ...]]) -> tuple[Step, ...]:
    """Join sequences into one, closing each sequence's connections before the next starts."""
    joined: list[Step] = []
    for steps in history:
        numbers = {step.connection for step in steps if isinstance(step, Connect)}
        joined += [*steps, *(Close(number) for number in sorted(numbers))]
    return tuple(joined)


def failure_of(daemon: Daemon) -> CorosyncFailed | None:
    """Send the daemon a query on a new connection. Return the failure, or None if the daemon responds.

    This must be called in the daemon's namespace.
    """
    try:
        is_served(timeout=PROBE_TIMEOUT)
    except Timeout as error:
        return _classify_failure(daemon, Hung, error)
    except (CsError, OSError) as error:
        return _classify_failure(daemon, Refused, error)
    return None


def _classify_failure(daemon: Daemon, otherwise: type[CorosyncFailed], error: Exception) -> CorosyncFailed:
    # A crashing daemon takes a while to exit. If the probe timed out, we have already waited that long, so a
    # brief check is enough.
    until = time.monotonic() + (0.2 if otherwise is Hung else EXIT_TIMEOUT)
    while daemon.alive and time.monotonic() < until:
        time.sleep(0.01)
    kind = otherwise if daemon.alive else Died
    return kind(f"{error!r}{end_of_log(daemon)}")


def end_of_log(daemon: Daemon, lines: int = 15) -> str:
    """Return the last lines of the daemon's log.

    If the log contains a sanitizer report, return the first lines of that report instead.
    """
    text = daemon.log_text()
    found = _SANITIZER.search(text)
    if found is None:
        return daemon.log_tail(lines)
    return "\n".join(["; a sanitizer reports:", *text[found.start() :].splitlines()[:lines]])


def limit_memory(pid: int) -> None:
    """Protect the machine by capping the daemon's memory growth and disabling core dumps."""
    pages = int(Path(f"/proc/{pid}/statm").read_text(encoding="utf-8").split()[0])
    limit = pages * resource.getpagesize() + MAX_EXTRA_MEMORY
    resource.prlimit(pid, resource.RLIMIT_AS, (limit, limit))
    resource.prlimit(pid, resource.RLIMIT_CORE, (0, 0))


@contextlib.contextmanager
def _session(transport: Literal["shm", "socket"]) -> Iterator[Corosync]:
    leftovers.reap()
    with tempfile.TemporaryDirectory(prefix="fuzz-corosync-") as directory, contextlib.ExitStack() as stack:
        edges = stack.enter_context(edges_of_daemons())
        host = Host(Path(directory))
        stack.callback(host.close)
        daemon = Daemon(host, Config(transport=transport, device=Device()), Path(directory))
        stack.callback(daemon.discard)
        corosync = Corosync(daemon, edges)
        corosync.restart()
        yield corosync


def _target(transport: Literal["shm", "socket"]) -> Target:
    return Target(
        name=f"corosync-{transport}",
        property=__doc__ or "",
        cases=attacks(conversations=conversations.steps()),
        session=lambda: _session(transport),
        examples=20,
        needs_corosync=True,
        shrinks=False,
    )


TARGETS = [_target("shm"), _target("socket")]
