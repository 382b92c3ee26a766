"""Check that a client can't crash the simulator, block it for more than 5 s, or make it leak resources.

The cases are the same as for the real corosync (`fuzz/targets/corosync.py`). After each sequence of steps,
a well-behaved client sends two queries: one while the attacker's connections are open, and one when they have
been closed. We record how long each query takes. Finally, we check that the daemon hasn't leaked any file
descriptors.

We truncate files only while the daemon is idle. If a file is truncated after the daemon has checked its
length but before the daemon accesses it, the daemon gets a SIGBUS, which Python cannot handle. That is a
known limitation, so we avoid triggering it.
"""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from fuzz.simulator import SimulatorProcess, simulator_process
from fuzz.target import Gone, NoTarget, Target
from protocol_specs import conversations
from votequorum_ipc.daemon.server import TRANSPORTS
from votequorum_ipc.errors import CsError
from votequorum_ipc.fuzzing._hostile_client.probe import SERVED, is_served
from votequorum_ipc.fuzzing.attacker import Attacker, attack
from votequorum_ipc.fuzzing.command import services_at
from votequorum_ipc.strategies.attacks import attacks
from votequorum_ipc.strategies.steps import Connect, Step
from votequorum_ipc.types import TransportName

CLEANUP_TIMEOUT: Final = 5.0
"""How long to wait for the daemon to clean up after its clients have disconnected, in seconds."""


class NotServed(AssertionError):
    """After an attack, the daemon refused a well-behaved client or did not respond to it."""


class OwnDaemon:
    """A fuzzing session that attacks a daemon started by the user. We can't restart the daemon if it dies."""

    def __init__(self, address: str, service: str) -> None:
        self._address = address
        self._service = service
        self._stop_reason = ""

    def check(self, case: tuple[Step, ...]) -> None:
        """Perform the steps, and then check that the daemon still serves other clients.

        Raises `Gone` if the daemon doesn't recover.
        """
        verdict = attack(self._address, case, patience=5.0)
        if verdict == SERVED:
            return
        if attack(self._address, (Connect(0, self._service),), patience=5.0) == SERVED:
            raise NotServed(f"the daemon at {self._address} did not serve another client ({verdict})")
        state = "no longer responds" if services_at(self._address) else "has exited"
        self._stop_reason = (
            f"The daemon at {self._address} {state}, possibly because of the last case. To confirm this and "
            "shrink the case, use votequorum_ipc.fuzzing.check_server, which starts a server for each case."
        )
        raise Gone(self._stop_reason)

    def summary(self) -> str:
        """Return why the run stopped, or "" if the daemon is still responding."""
        return self._stop_reason


class HostileClient:
    """A fuzzing session that attacks a simulator, and restarts the daemon if it dies."""

    def __init__(self, transport: str, directory: Path) -> None:
        self._transport = transport
        self._directory = directory
        self._stack = contextlib.ExitStack()
        self.latencies: list[float] = []
        self.start()

    def start(self) -> None:
        """Start a new daemon, stopping the previous one."""
        self._stack.close()
        self.daemon: SimulatorProcess = self._stack.enter_context(
            simulator_process(self._transport, self._directory)
        )
        self._probe()
        self._descriptors = self.daemon.descriptors()

    def check(self, case: tuple[Step, ...]) -> None:
        """Perform the steps, and then check that the daemon still serves other clients.

        Also check that it hasn't leaked any file descriptors.
        """
        if not self.daemon.alive:
            self.start()
        attacker = Attacker(self.daemon.address, before_truncate=self.daemon.wait_until_idle)
        try:
            attacker.perform(case)
            self._probe()
        finally:
            attacker.close()
        self._probe()
        self._check_for_leaks()

    def _probe(self) -> None:
        before = time.monotonic()
        try:
            is_served(self.daemon.address)
        except (CsError, OSError) as error:
            raise NotServed(f"{error!r}{self.daemon.log_tail()}") from error
        self.latencies.append(time.monotonic() - before)

    def _check_for_leaks(self) -> None:
        until = time.monotonic() + CLEANUP_TIMEOUT
        while (now := self.daemon.descriptors()) > self._descriptors:
            if time.monotonic() > until:
                raise AssertionError(f"the daemon has {now} file descriptors, expected {self._descriptors}")
            self._probe()  # A round trip gives the daemon time to process the disconnects.

    def summary(self) -> str:
        """Summarize the well-behaved client's latency, from connecting to receiving its response."""
        ordered = [latency * 1000 for latency in sorted(self.latencies)]
        median = ordered[len(ordered) // 2]
        percentile_99 = ordered[len(ordered) * 99 // 100]
        return (
            f"other clients were served {len(ordered)} times: median {median:.1f} ms, "
            f"99th percentile {percentile_99:.1f} ms, maximum {ordered[-1]:.0f} ms"
        )

    def close(self) -> None:
        """Stop the daemon."""
        self._stack.close()


@contextlib.contextmanager
def _session(transport: str) -> Iterator[HostileClient]:
    with tempfile.TemporaryDirectory(prefix="fuzz-simulator-") as directory:
        session = HostileClient(transport, Path(directory))
        with contextlib.closing(session):
            yield session


def _target(transport: TransportName) -> Target:
    return Target(
        name=f"hostile-client-{transport}",
        property=__doc__ or "",
        cases=attacks(conversations=conversations.steps()),
        session=lambda: _session(transport),
        examples=40,
    )


TARGETS = [_target(transport) for transport in TRANSPORTS]


def target_at(address: str) -> Target:
    """Return a target that attacks the daemon at `address`. Raise `NoTarget` if nothing is listening."""
    services = services_at(address)
    if not services:
        raise NoTarget(f"nothing is listening at {address}")
    return Target(
        name="address",
        property=f"Check that a client can't prevent the daemon at {address} from serving other clients.",
        cases=attacks(services=services),
        session=lambda: contextlib.nullcontext(OwnDaemon(address, services[0])),
    )
