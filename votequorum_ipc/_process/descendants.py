"""Starts processes, and ends them with all their descendants.

Nothing here needs an event loop: this must work when everything else fails.
"""

from __future__ import annotations

import collections
import contextlib
import errno
import math
import os
import select
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from .._util.kernel import adopt_orphans, boottime, die_with_parent
from .inherited import reset_signals

_LOOK: Final = 1.0
"""The longest wait in seconds: `poll` does not count time in which the machine is suspended."""

_AGAIN: Final = 0.05
"""Seconds between two rounds of SIGKILL: a process may have forked between the look and the signal."""


class Descendants:
    """The descendants of this process, which has no other children."""

    def __init__(self) -> None:
        """Adopts orphans, and takes SIGCHLD, from now on."""
        adopt_orphans()
        self._ended, news = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(news, warn_on_full_buffer=False)
        self._started: dict[int, subprocess.Popen[bytes]] = {}

    def start(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        stdin: int | None = None,
        stdout: int | None = None,
    ) -> int:
        """Start a command as the leader of a session, with streams as for `subprocess.Popen`.

        Returns its process id. Raises `OSError`, with a `filename` if the command is to blame.
        """
        parent = os.getpid()

        def prepare() -> None:
            die_with_parent()
            reset_signals()
            if os.getppid() != parent:
                os.kill(os.getpid(), signal.SIGKILL)

        # Until it is the command, it would take a signal as this process does.
        before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            process = subprocess.Popen(
                command,
                env=environment,
                stdin=stdin,
                stdout=stdout,
                start_new_session=True,
                close_fds=False,
                preexec_fn=prepare,
            )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)
        self._started[process.pid] = process
        return process.pid

    def wait(self, until: float, *others: int) -> None:
        """Wait until a child has ended or another descriptor can be read, but not beyond `until`. May return
        earlier."""
        poll = select.poll()
        for descriptor in (self._ended, *others):
            poll.register(descriptor, select.POLLIN)
        poll.poll(None if until == math.inf else min(max(until - boottime(), 0), _LOOK) * 1000)
        with contextlib.suppress(BlockingIOError):
            os.read(self._ended, select.PIPE_BUF)

    def any_left(self) -> bool:
        """Take the status of children that have ended. Returns whether there are others."""
        with contextlib.suppress(ChildProcessError):
            while True:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if pid == 0:
                    return True
                if pid in self._started:
                    self._started[pid].returncode = os.waitstatus_to_exitcode(status)
        return False

    def left(self) -> list[int]:
        """All that have not ended. Looks through /proc only if there is a child."""
        return descendants() if self.any_left() else []

    def status(self, pid: int) -> int | None:
        """The exit status of a command, -N if signal N has ended it, None if it runs."""
        self.any_left()
        return self._started[pid].returncode

    def end(self, kill_at: float) -> None:
        """End all: SIGTERM now, SIGKILL at `kill_at`. Returns when no child is left."""
        for pid in self.left():
            send_signal(pid, signal.SIGTERM)
            send_signal(pid, signal.SIGCONT)  # a stopped process would not notice
        while self.any_left():
            if boottime() < kill_at:
                self.wait(kill_at)
                continue
            for pid in self.left():
                send_signal(pid, signal.SIGKILL)
            self.wait(boottime() + _AGAIN)


def send_signal(pid: int, number: signal.Signals) -> None:
    """Send a signal to a process that may have ended, or that this user may not end."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(pid, number)


def check_proc() -> None:
    """Raises `OSError` if /proc does not show this process, and so would not show its descendants."""
    with contextlib.suppress(OSError):
        if Path("/proc/self").readlink().name == str(os.getpid()):
            return
    raise OSError(
        errno.ENOSYS,
        "/proc does not show this process, so what a command starts could not be ended: mount the proc of "
        "this pid namespace",
    )


def descendants(ancestor: int | None = None) -> list[int]:
    """All processes below a process, parents first; below this one by default."""
    children = collections.defaultdict(list)
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # it has ended meanwhile
            # The name in parentheses may contain anything.
            parent = path.read_bytes().rpartition(b")")[2].split()[1]
            children[int(parent)].append(int(path.parent.name))
    found = [ancestor or os.getpid()]
    for pid in found:
        found += children[pid]
    return found[1:]
