"""Start child processes, and terminate them with all their descendants.

This module does not use an event loop, because it must keep working when everything else has failed.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import signal
import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from .._util.kernel import become_subreaper, boottime, die_with_parent
from .descendants import Descendant, is_child, search_for_child, signal_targets
from .inherited import reset_signal_handlers, unblock_signals
from .procfs import may_hide_processes, own_descendants

Process = subprocess.Popen[bytes]

_MAX_WAIT: Final = 1.0
"""The maximum timeout for poll(2), in seconds. We keep it short because poll(2) doesn't count the time that
the machine spends suspended."""

_RESCAN_INTERVAL: Final = 0.05
"""How often to scan for remaining processes, in seconds. One scan isn't enough, because a process may fork
before we signal it."""


class ProcessTree:
    """Manages all the descendants of this process.

    The tree reaps and signals every child, so this process must have no unrelated children. Creating an
    instance makes this process a subreaper and installs a SIGCHLD handler. All deadlines are `boottime`
    values.
    """

    def __init__(self) -> None:
        self._is_subreaper = True
        try:
            become_subreaper()
        except OSError:
            self._is_subreaper = False
        self._wakeup_fd, write_fd = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(write_fd, warn_on_full_buffer=False)
        self._running: dict[int, Process] = {}
        self._search_start = os.getpid()
        """Where to start searching for a child that /proc doesn't reveal."""

    def start(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        stdin: int | None = None,
        stdout: int | None = None,
        *,
        use_vfork: bool = False,
    ) -> Process:
        """Start a command as a session leader.

        Args:
            command: The program and its arguments.
            environment: The complete environment.
            stdin: Same as in `subprocess.Popen`.
            stdout: Same as in `subprocess.Popen`.
            use_vfork: Don't run any Python code in the child. This is several times cheaper, but the command
                inherits our ignored signals, and isn't killed if this process dies.

        Raises:
            OSError: The command could not be started. The exception's `filename` is set if exec failed, and
                is None if fork failed.
        """
        parent = os.getpid()

        def prepare_child() -> None:
            # The parent death signal is only a fallback in case the supervisor is killed, so it's okay if we
            # can't set it.
            with contextlib.suppress(OSError):
                die_with_parent()
            reset_signal_handlers()
            unblock_signals()
            if os.getppid() != parent:
                os.kill(os.getpid(), signal.SIGKILL)

        with contextlib.ExitStack() as stack:
            preexec_fn = None
            if not use_vfork:
                preexec_fn = prepare_child
                stack.enter_context(signals_blocked())
            process = subprocess.Popen(
                command,
                env=environment,
                stdin=stdin,
                stdout=stdout,
                start_new_session=True,
                close_fds=False,
                preexec_fn=preexec_fn,
            )
        self._running[process.pid] = process
        self._search_start = process.pid
        return process

    def wait(self, deadline: float, *fds: int) -> None:
        """Wait until a child exits, one of `fds` is readable, or `deadline` passes. May return early."""
        poll = select.poll()
        for fd in (self._wakeup_fd, *fds):
            poll.register(fd, select.POLLIN)
        if deadline == math.inf:
            poll.poll()
        else:
            timeout = min(max(deadline - boottime(), 0), _MAX_WAIT)
            poll.poll(timeout * 1000)
        with contextlib.suppress(BlockingIOError):
            os.read(self._wakeup_fd, select.PIPE_BUF)

    def has_children(self) -> bool:
        """Reap the children that have exited, and return whether any remain."""
        while True:
            try:
                pid, wait_status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return False
            if pid == 0:
                return True
            process = self._running.pop(pid, None)
            if process is not None:
                process.returncode = os.waitstatus_to_exitcode(wait_status)

    def descendants(self) -> list[Descendant]:
        """Return the descendants that we can find now, parents first. This may omit some hidden ones."""
        # Skip the scan of /proc if we can.
        if not self.has_children():
            return []
        pids = dict.fromkeys([*self._running, *own_descendants()])
        descendants = _inspect(pids)
        if any(is_child(each.pid) for each in descendants):
            return descendants
        child = search_for_child(self._search_start)
        if child is None:
            return descendants
        self._search_start = child
        return _inspect([child])

    def returncode(self, process: Process) -> int | None:
        """Return the exit status of a command, -N if signal N killed it, or None if it is still running."""
        self.has_children()
        return process.returncode

    def terminate_all(self, kill_deadline: float) -> None:
        """Send SIGTERM to all descendants now, and SIGKILL at `kill_deadline`. Wait until all have exited.

        If we are not a subreaper, we may miss some descendants. We can then only be sure to find those that
        are still in a running command's process group.
        """
        if not self._is_subreaper:
            for process in list(self._running.values()):
                self.terminate_session(process.pid, kill_deadline)
                while self.returncode(process) is None:
                    self.wait(math.inf)
            return

        self._request_exit_and_wait(kill_deadline)
        while self.has_children():
            for target in signal_targets(self.descendants(), self._running):
                send_signal(target, signal.SIGKILL)
            self.wait(boottime() + _RESCAN_INTERVAL)

    def _request_exit_and_wait(self, deadline: float) -> None:
        """Send SIGTERM to each descendant at most once. Wait until all have exited, or `deadline` passes."""
        descendants = self.descendants()
        _request_exit(signal_targets(descendants, self._running))
        signaled = _pids_and_groups(descendants)
        may_have_missed_some = any(each.is_hidden for each in descendants)
        needs_rescans = may_hide_processes()

        while self.has_children():
            self.wait(deadline)
            if boottime() >= deadline:
                return
            if not needs_rescans:
                continue
            # The children of a hidden process may only turn up when we adopt them. Any other new process is
            # part of the command's shutdown, which we must not interrupt. While a process is hidden, we can't
            # tell the two apart, so a new process group of the shutdown can get SIGTERM too.
            descendants = self.descendants()
            may_have_missed_some |= any(each.is_hidden for each in descendants)
            if not may_have_missed_some:
                continue
            orphans = [
                each
                for each in descendants
                if each.pid not in signaled and each.group not in signaled and is_child(each.pid)
            ]
            _request_exit(signal_targets(orphans, leaders=[each.pid for each in orphans]))
            signaled |= _pids_and_groups(orphans)

    def terminate_session(self, session: int, kill_deadline: float) -> None:
        """Send SIGTERM to the members of a session now, and SIGKILL at `kill_deadline`."""
        _request_exit(-group for group in self._session_groups(session))
        if self.wait_for_empty_session(session, kill_deadline):
            return
        # Killing a hidden process can reveal further groups.
        killed: set[int] = set()
        while groups := self._session_groups(session) - killed:
            for group in groups:
                send_signal(-group, signal.SIGKILL)
            killed |= groups
            # Only wait briefly. The session may never become empty, because a zombie stays in it until its
            # parent reaps it.
            self.wait_for_empty_session(session, boottime() + _RESCAN_INTERVAL)

    def wait_for_empty_session(self, session: int, deadline: float) -> bool:
        """Wait until all members of a session have exited or left it. Return False on timeout."""
        while self._session_groups(session):
            if boottime() >= deadline:
                return False
            self.wait(min(deadline, boottime() + _RESCAN_INTERVAL))
        return True

    def _session_groups(self, session: int) -> set[int]:
        """Return the process groups of a session."""
        groups = set()
        # timeout(1) and shells with job control put their children into separate process groups.
        for each in self.descendants():
            if each.session == session and each.group is not None:
                groups.add(each.group)
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(session, 0)
            groups.add(session)
        return groups


def _inspect(pids: Iterable[int]) -> list[Descendant]:
    may_be_hidden = may_hide_processes()
    inspected = (Descendant.of(pid, may_be_hidden=may_be_hidden) for pid in pids)
    return [each for each in inspected if each is not None]


def _pids_and_groups(descendants: Sequence[Descendant]) -> set[int]:
    pids = {each.pid for each in descendants}
    return pids | {each.group for each in descendants if each.group is not None}


def _request_exit(pids: Iterable[int]) -> None:
    for pid in pids:
        send_signal(pid, signal.SIGTERM)
        # A stopped process handles SIGTERM only after it is resumed.
        send_signal(pid, signal.SIGCONT)


def send_signal(pid: int, signum: signal.Signals) -> None:
    """Call kill(2). Do nothing if the process has exited, or if we don't have permission to signal it."""
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(pid, signum)


@contextlib.contextmanager
def signals_blocked() -> Iterator[None]:
    """Block all signals around a fork, so that the child does not run the parent's signal handlers."""
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
