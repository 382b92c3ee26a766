"""Starting, stopping and injecting faults into a real corosync daemon that runs on its own host.

A daemon is ready once it has formed a membership and its services accept connections. Every failure message
ends with the last lines of the daemon's log.
"""

from __future__ import annotations

import contextlib
import re
import signal
import socket
import struct
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import leftovers
from .config import Config
from .cref import CS_OK, CQuorum
from .cref.question import getinfo
from .host import Host, Process
from .installation import program
from .waiting import eventually, eventually_async

_HANDSHAKE = struct.Struct("=i4xi4xI4x")
_ANSWER = struct.Struct("=i4xi4xi")
_ANSWER_SIZE = 12328
_LOG_LINES = 40
_MEMBERS = re.compile(r"\[QUORUM\] Members\[(\d+)\]")
_STARTS, _FORMED, _SERVES = "Corosync Cluster Engine", "A new membership (", "ready to provide service"


@dataclass(frozen=True)
class Status:
    """What a daemon reports about itself, read through corosync's C libraries."""

    members: tuple[int, ...]
    ring_id: tuple[int, int]
    quorate: bool
    info: dict[str, int | bytes]
    """votequorum's getinfo for the node itself; empty without a provider."""


class Daemon:
    """A corosync daemon. Between `start` and `stop`, it can be killed and restarted any number of times."""

    def __init__(self, host: Host, config: Config, directory: Path, nodeid: int | None = None) -> None:
        """`directory` holds the configuration, state and log. `nodeid` selects an entry in the node list."""
        self.host = host
        self.config = config
        self.directory = directory
        self.nodeid = config.nodes[0].nodeid if nodeid is None else nodeid
        self.log = directory / "corosync.log"
        self._process: Process | None = None

    @property
    def pid(self) -> int:
        """The daemon's process id, even after `kill`, but not after `stop`."""
        assert self._process, "the daemon was not started, or was stopped"
        return self._process.pid

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.alive

    def start(self) -> None:
        """Start the daemon without waiting for it."""
        assert not self.alive
        self._forget()
        state = self.directory / "state"
        state.mkdir(exist_ok=True)
        file = self.directory / "corosync.conf"
        file.write_text(self.config.render(state))
        if self.config.filesystem_sockets:
            self.host.force_filesystem_sockets()
        self._process = self.host.start([program(), "-f", "-c", str(file)], self.log)

    def wait_ready(self) -> None:
        """Block until the daemon is ready."""
        eventually(self.ready, otherwise=lambda: f"node {self.nodeid} is ready{self.log_tail()}")

    async def until_ready(self) -> None:
        """`wait_ready` for trio."""
        await eventually_async(self.ready, otherwise=lambda: f"node {self.nodeid} is ready{self.log_tail()}")

    def stop(self) -> None:
        """Stop the daemon with SIGTERM and remove its leftover files. Kill it if it doesn't exit in time."""
        if self._process and self.alive:
            self._process.signal(signal.SIGCONT)
            self._process.signal(signal.SIGTERM)
            try:
                self._process.wait(within=10)
            except AssertionError:
                self.kill()
        self._forget()

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit. The files in /dev/shm remain until `start` or `stop`."""
        assert self._process
        self._process.signal(signal.SIGKILL)
        self._process.wait()

    def signal(self, number: signal.Signals) -> None:
        """Send the process a signal, and do not wait."""
        assert self._process
        self._process.signal(number)

    def discard(self) -> None:
        """Kill the daemon and remove its leftover files. This saves the second that a clean stop takes."""
        if self._process:
            self.kill()
        self._forget()

    def restart(self) -> None:
        """Kill, start and wait: this restores the configured votes and disconnects all clients."""
        self.discard()
        self.start()
        self.wait_ready()

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Pause the daemon with SIGSTOP during the block. Its clients wait, and its peers lose the token."""
        assert self._process
        process = self._process
        process.signal(signal.SIGSTOP)
        try:
            yield
        finally:
            process.signal(signal.SIGCONT)

    def connections(self) -> list[Path]:
        """The /dev/shm directories of the existing connections, or of those that a killed daemon left."""
        return leftovers.connections(self.pid)

    def log_text(self) -> str:
        """The log so far; empty if there is none yet."""
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def logged_ring(self) -> tuple[str, int] | None:
        """The id of the last complete ring in the log, and its number of members; None if there is none.

        Without a provider no members are logged, and the number is 0.
        """
        since_start = self.log_text().rpartition(_STARTS)[2]
        ring, _, text = since_start.rpartition(_FORMED)[2].partition(")")
        members = _MEMBERS.findall(text) or [0]
        return (ring, int(members[-1])) if _SERVES in text else None

    def log_tail(self, lines: int = _LOG_LINES) -> str:
        """The daemon's exit status and the last lines of its stdout and stderr, for the end of a message."""
        if self.alive:
            state = "is alive"
        elif self._process:
            state = self._process.exit_status()
        else:
            state = "is stopped"
        text = self.log_text() or "(empty)"
        return f"; the daemon {state}, {self.log} ends:\n" + "\n".join(text.splitlines()[-lines:])

    def ready(self) -> bool:
        """Whether the daemon is ready. Raises AssertionError if it has died."""
        assert self.alive, f"corosync of node {self.nodeid} has died{self.log_tail()}"
        return self.logged_ring() is not None and self.answers()

    def answers(self) -> bool:
        """Whether the quorum services accept a connection. Does not use the C library, which may block."""
        services = ["quorum", "votequorum"] if self.config.provider else ["quorum"]
        return all(self.handshake(service) == 0 for service in services)

    def handshake(self, service: str) -> int | None:
        """Send a connection request. Return 0 or a negative errno, or None if the service doesn't respond."""
        try:
            with self.connect(service, timeout=1) as connection:
                connection.sendall(_HANDSHAKE.pack(-1, _HANDSHAKE.size, 8192))
                answer = connection.recv(_ANSWER_SIZE)
        except OSError:
            return None
        return int(_ANSWER.unpack_from(answer)[2]) if len(answer) >= _ANSWER.size else None

    def status(self) -> Status | None:
        """Return the daemon's status, or None if it doesn't respond (e.g. while it is synchronizing)."""
        with self.namespace(), contextlib.ExitStack() as handles:
            quorum = CQuorum()
            if quorum.error != CS_OK:
                return None
            handles.enter_context(quorum)
            info = self.info()
            events = _current(quorum)
        if info is None or len(events) != 2:
            return None
        (_, nodelist_ring_id, members, _, _), (_, ring_id, quorate, _) = events
        if self.config.provider and ring_id != nodelist_ring_id:
            return None  # Still synchronizing: the members are new, but the quorum state is old.
        return Status(tuple(sorted(members)), ring_id, bool(quorate), info)

    # Shortcuts for common operations.

    def socket_path(self, service: str) -> Path:
        """Return the path of a service's socket as seen from outside the host, for use as an `address`."""
        for directory in ("/run", "/tmp"):
            path = self.host.path(f"{directory}/{service}")
            if path.is_socket():
                return path
        raise FileNotFoundError(f"the host has no socket for the {service} service")

    def connect(self, service: str, timeout: float | None = None) -> socket.socket:
        """A stream socket connected to a service; clients accept such a socket as an address."""
        if self.config.filesystem_sockets:
            return self.host.connect_address(str(self.socket_path(service)), timeout)
        return self.host.connect(service, timeout)

    @contextlib.contextmanager
    def namespace(self) -> Iterator[None]:
        """Move the calling thread into the daemon's network namespace for the duration of the block."""
        with self.host.namespace():
            yield

    def run(self, argv: list[str], **options: Any) -> subprocess.CompletedProcess[str]:
        """Run a command on the daemon's host; see `Host.run`."""
        return self.host.run(argv, **options)

    def info(self) -> dict[str, int | bytes] | None:
        """Return getinfo for the local node: empty if there is no provider, or None if the call fails."""
        with self.namespace():
            return getinfo() if self.config.provider else {}

    def _forget(self) -> None:
        if self._process:
            leftovers.remove(self._process.pid)
            self._process.close()
            self._process = None


def _current(quorum: CQuorum) -> list[tuple[Any, ...]]:
    """Return the two initial events that trackstart sends to describe the current state."""
    if quorum.trackstart(1) != CS_OK:
        return []
    return quorum.take()


@contextlib.contextmanager
def one_node(config: Config, directory: Path, clock_ahead: int = 0) -> Iterator[Daemon]:
    """A ready one-node daemon on a separate `Host`."""
    with contextlib.ExitStack() as stack:
        host = Host(directory, clock_ahead)
        stack.callback(host.close)
        daemon = Daemon(host, config, directory)
        stack.callback(daemon.discard)
        daemon.start()
        daemon.wait_ready()
        yield daemon
