"""Find out how corosync interprets a file, by starting it on a host that has the file's addresses."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from harness.config import Config
from harness.cref import CMap
from harness.daemon import Daemon
from harness.host import Host
from harness.installation import program
from harness.waiting import eventually

ADDRESSES = (
    *(f"10.77.{link}.{node}" for link in range(3) for node in range(1, 7)),
    *(f"fd00:77::{node}" for node in range(1, 7)),
)
"""The host's addresses. The test files refer to these."""

NAMES = {f"host{node}": f"10.77.0.{node}" for node in range(1, 7)}
"""The entries in the host's /etc/hosts."""

NORMAL_PRIORITY = ("prlimit", "--rtprio=0", "--nice=0", "setpriv", "--bounding-set=-sys_nice")
"""Keeps corosync from raising its priority. Adding `sched_rr: no` would change the file under test."""


@dataclass(frozen=True)
class Reading:
    """How corosync interpreted a file."""

    refusal: str = ""
    """corosync's log, if it refused to start."""
    nodeid: int = 0
    """The id that corosync chose for the local node."""
    keys: Mapping[str, int | float | str | bytes | None] = field(default_factory=dict)
    """The contents of cmap."""
    info: Mapping[str, int | bytes] = field(default_factory=dict)
    """votequorum's getinfo for the node itself; empty without a provider."""


class RealParser(Daemon):
    """Starts corosync repeatedly, with a different file each time."""

    def read(self, content: bytes) -> Reading:
        """Start corosync with a file, collect the result, and kill the daemon."""
        file = self.directory / "corosync.conf"
        file.write_bytes(content)
        self.log.unlink(missing_ok=True)
        self._process = self.host.start([*NORMAL_PRIORITY, program(), "-f", "-c", str(file)], self.log)
        try:
            reading = eventually(self._reading, otherwise=self.log_tail)
        finally:
            self.discard()
        return reading

    def validate(self, content: bytes) -> str:
        """Run `corosync -t` on a file. Return its output if it rejects the file, and "" otherwise."""
        file = self.directory / "corosync.conf"
        file.write_bytes(content)
        result = self.host.run([*NORMAL_PRIORITY, program(), "-f", "-t", "-c", str(file)])
        if result.returncode == 0:
            return ""
        return result.stderr or "corosync exited silently"

    def _reading(self) -> Reading | None:
        """Return the result, or None if it isn't available yet."""
        if not self.alive:
            # Callers search this text for "error", to learn whether corosync gave a reason.
            return Reading(refusal=self.log_text() or "corosync exited silently")
        if self.handshake("cmap") != 0 or self.handshake("quorum") != 0:
            return None
        with self.namespace(), CMap() as cmap:
            _, names = cmap.items()
            keys = {name: cmap.get(name)[1] for name in names}
        self.config = Config(provider="votequorum" if "quorum.provider" in keys else None)
        status = self.status() if self.answers() else None
        return Reading(nodeid=status.members[0], keys=keys, info=status.info) if status else None


@contextlib.contextmanager
def real_parser(directory: Path) -> Iterator[RealParser]:
    """Create a reader on a new host that has all the addresses and names that the files use."""
    host = Host(directory)
    try:
        hosts = directory / "hosts"
        hosts.write_text("".join(f"{address} {name}\n" for name, address in NAMES.items()))
        authkey = directory / "authkey"
        authkey.write_bytes(bytes(256))
        commands = [
            *(f"ip address add {address} dev lo" for address in ADDRESSES),
            f"mount --bind {hosts} /etc/hosts",
            "mount -t tmpfs tmpfs /etc/corosync",
            f"cp {authkey} /etc/corosync/authkey",
            "mount -t tmpfs tmpfs /var/lib/corosync",
            "mount -t tmpfs tmpfs /var/log",
            "mkdir /var/log/corosync /var/log/cluster",
            # If corosync is denied real-time priority, it moves itself to the root cgroup and retries.
            "if [ -d /sys/fs/cgroup ]; then mount -t tmpfs tmpfs /sys/fs/cgroup; fi",
        ]
        host.run(["sh", "-ec", "\n".join(commands)], check=True)
        yield RealParser(host, Config(), directory)
    finally:
        host.close()
