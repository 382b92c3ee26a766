"""A simulated host: a pair of network and mount namespaces, where tests run processes and open sockets.

A keeper process (see `keeper`) holds the namespaces. It runs in its own session, so it doesn't receive
signals that are sent to the test run's process group. It exits when its standard input is closed, which
happens no matter how the test run exits.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import json
import os
import select
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from .keeper import status_file
from .namespace import NetworkNamespace
from .pidfd import pidfd_open, pidfd_send_signal
from .skipping import require_real_root
from .waiting import DEADLINE, eventually

ROOT = Path(__file__).resolve().parents[1]
_SUN_PATH = 108  # sys/un.h


class Process:
    """A process started by a keeper. It is the keeper's child, so everything goes through a pidfd."""

    def __init__(self, pid: int, log: Path | None = None) -> None:
        self.pid = pid
        self._log = log
        self._fd = -1
        with contextlib.suppress(ProcessLookupError):
            self._fd = pidfd_open(pid)

    @property
    def alive(self) -> bool:
        """False once the process has exited."""
        if self._fd < 0:
            return False
        poll = select.poll()
        poll.register(self._fd, select.POLLIN)
        return not poll.poll(0)

    def signal(self, number: signal.Signals) -> None:
        """Send a signal. Does nothing if the process has already exited."""
        if self._fd >= 0:
            with contextlib.suppress(ProcessLookupError):
                pidfd_send_signal(self._fd, number)

    def wait(self, within: float = DEADLINE) -> None:
        """Block until the process is dead and reaped."""
        eventually(lambda: not self.alive, within=within, otherwise=f"process {self.pid} has exited")
        self.close()
        eventually(
            lambda: not Path(f"/proc/{self.pid}").exists(),
            within=within,
            otherwise=f"process {self.pid} has been reaped",
        )

    def exit_status(self) -> str:
        """Wait until the process has been reaped, and describe its exit, such as "exited with status 8"."""
        assert self._log
        self.wait()
        file = status_file(self._log, self.pid)
        return file.read_text() if file.exists() else "was killed together with its host"

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


class Host:
    """A network namespace with only a loopback interface, and a mount namespace with a private /run."""

    def __init__(self, directory: Path, clock_ahead: int = 0) -> None:
        """Create the namespaces.

        The keeper's stderr goes to a file in `directory`. Processes that are started on this host see a
        monotonic clock that is `clock_ahead` seconds ahead of ours.
        """
        self.directory = directory
        self._complaints = directory / "keeper.log"
        (theirs, orders), (answers, their_answers) = os.pipe(), os.pipe()
        with self._complaints.open("ab") as complaints:
            streams = [theirs, their_answers, complaints.fileno()]
            socket.send_fds(_keepers(), [str(clock_ahead).encode()], streams)
        os.close(theirs)
        os.close(their_answers)
        self._orders, self._answers = os.fdopen(orders, "w"), os.fdopen(answers)
        self._keeper: Process | None = None
        try:
            self._keeper = Process(self._hear("ready"))
            self.network = NetworkNamespace(Path(f"/proc/{self.pid}/ns/net"))
        except BaseException:
            self._dismiss()
            raise

    @property
    def pid(self) -> int:
        """The keeper's process id: /proc/<pid>/ns and /proc/<pid>/root belong to the host."""
        assert self._keeper
        return self._keeper.pid

    def close(self) -> None:
        """Kill everything that was started on the host, and the keeper."""
        self.network.close()
        self._dismiss()

    def start(self, argv: Sequence[str], log: Path) -> Process:
        """Start a daemon and append its output to `log`. The daemon is killed when the host is closed."""
        print(json.dumps({"argv": list(argv), "log": str(log)}), file=self._orders, flush=True)
        return Process(self._hear("pid"), log)

    def run(
        self, argv: Sequence[str], *, uid: int = 0, gid: int = 0, check: bool = False, **options: Any
    ) -> subprocess.CompletedProcess[str]:
        """Run a command to completion in the host's namespaces, optionally as another user; see `command`."""
        options = {"capture_output": True, "text": True, "timeout": DEADLINE} | options
        return subprocess.run(self.command(argv, uid=uid, gid=gid), check=check, **options)

    def command(self, argv: Sequence[str], *, uid: int = 0, gid: int = 0) -> list[str]:
        """Return a command line that runs `argv` on this host."""
        if uid or gid:
            require_real_root()
        # Without --root, entering the mount namespace would leave a chroot.
        enter = ["nsenter", f"--target={self.pid}", "--net", "--mount", "--root", f"--wd={Path.cwd()}", "--"]
        user = ["setpriv", f"--reuid={uid}", f"--regid={gid}", "--clear-groups", "--"] if uid or gid else []
        return [*enter, *user, *argv]

    def path(self, path: str) -> Path:
        """Translate a path on the host, such as one in its private /run, to a path that we can access."""
        return Path(f"/proc/{self.pid}/root") / path.lstrip("/")

    @contextlib.contextmanager
    def namespace(self) -> Iterator[None]:
        """Move the calling thread into the host's network namespace for the duration of the block."""
        with self.network.visit():
            yield

    def force_filesystem_sockets(self) -> None:
        """Make libqb on this host use filesystem sockets instead of abstract addresses.

        The sockets are in /run, or in /tmp with Debian's build of libqb. We therefore also give the host a
        private /tmp, which contains only the host's own directory.
        """
        flag = "/run/etc/libqb/force-filesystem-sockets"
        own = shlex.quote(str(self.directory))
        commands = [
            "{ cp -dR /etc /run/etc 2>/dev/null || true; }",  # Without real root, some files are unreadable.
            f"install -D /dev/null {flag}",
            "mount --bind /run/etc /etc",
            f"mkdir /run/own && mount --bind {own} /run/own",
            "mount -t tmpfs tmpfs /tmp",
            f"mkdir -p {own} && mount --bind /run/own {own}",
        ]
        if not self.path(flag).exists():
            self.run(["sh", "-c", " && ".join(commands)], check=True)

    def connect(self, service: str, timeout: float | None = None) -> socket.socket:
        """A stream socket connected to the abstract address of a libqb service on the host."""
        return self.connect_address(abstract_address(service), timeout)

    def connect_address(self, address: bytes | str, timeout: float | None = None) -> socket.socket:
        """A stream socket created on the host and connected to an address of any kind."""
        with self.namespace():
            connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            connection.settimeout(timeout)
            connection.connect(address)
        except BaseException:
            connection.close()
            raise
        return connection

    def _hear(self, key: str) -> int:
        line = self._answers.readline()
        if not line:
            raise RuntimeError(f"the host's keeper process has died: {self._complaints.read_text().strip()}")
        return int(json.loads(line)[key])

    def _dismiss(self) -> None:
        """Let the keeper clean up and exit."""
        self._orders.close()
        self._answers.close()
        if self._keeper:
            self._keeper.wait()


@functools.cache
def _keepers() -> socket.socket:
    """Return a socket to the process that forks the keepers, starting that process on first use."""
    orders, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-m", "harness.keeper"],
            cwd=ROOT,
            stdin=theirs,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
    atexit.register(process.wait)
    atexit.register(orders.close)
    return orders


def abstract_address(name: str) -> bytes:
    """Return libqb's abstract address for a name. The NUL padding is part of the address."""
    return b"\0" + name.encode().ljust(_SUN_PATH - 1, b"\0")
