"""The parent's handle on a supervisor process. See the `supervisor` module for the protocol."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import socket
import warnings
from collections.abc import Mapping
from typing import Final

from .._runtime.backend import current, move_on_after, shielded, sleep
from .._runtime.backend_protocol import INFINITY
from .._util.kernel import boottime
from .supervisor import (
    Job,
    NextState,
    Result,
    receive_message,
    run_supervisor,
    send_message,
    stop_and_clean_up,
    survive_forwarded_signals,
)
from .tree import ProcessTree, send_signal, signals_blocked

_STOP_MARGIN: Final = 0.5
"""We consider the supervisor hung if it overruns `Job.stop_within` by this many seconds."""

_HANDOVER_TIMEOUT: Final = 5.0
"""How much longer to wait, in seconds, if the supervisor has missed its deadline but has no children left. It
may still be running `Job.on_parent_lost`."""

_POLL_INTERVAL: Final = 0.1
"""How often to poll the channel if the event loop cannot watch it, in seconds."""

_lingering_pids: set[int] = set()
"""The pids of supervisors in the `NextState.REAPING` state. Before each fork, we reap any that have
exited."""


class SupervisedProcess:
    """A command that is terminated when its deadline passes, even if this process dies or hangs.

    The constructor forks a supervisor, which starts the command. The constructor doesn't raise if either step
    fails; check `Result.start_error` instead.

    Args:
        job: The command and its options.
        deadline: When to terminate the command, as a `boottime` value.
    """

    def __init__(self, job: Job, deadline: float) -> None:
        self._job = job
        self._result: Result | None = None
        self._command_pid: int | None = None
        self._has_stopped = False
        self._idle = False
        self._stop_deadline = math.inf
        _reap_lingering_supervisors()
        try:
            self._supervisor_pid, self._channel = _fork_supervisor(job, deadline)
        except OSError as error:
            self._result = Result(exited=False, returncode=None, start_error=error.strerror or "")

    def set_deadline(self, deadline: float) -> None:
        """Move the deadline. If the new deadline has already passed, the command is terminated."""
        if deadline > boottime():
            self._send("deadline", deadline)
        else:
            self._send("stop")

    def send_signal(self, signum: signal.Signals) -> None:
        """Have the supervisor forward a signal to the command."""
        self._send("signal", int(signum))

    def poll(self) -> Result | None:
        """Return the result, or None if the command or any of its descendants is still running."""
        while self._result is None:
            try:
                message = receive_message(self._channel)
            except EOFError:
                self._handle_supervisor_death()
                break
            match message:
                case None:
                    break
                case ["started", pid]:
                    self._command_pid = pid
                case ["stopped"]:
                    self._has_stopped = True
                case ["result", fields, state]:
                    self._handle_result(Result(*fields), NextState(state))
        return self._result

    async def wait(self) -> Result:
        """Wait until the command and all its descendants have exited."""
        while True:
            result = self.poll()
            if result is not None:
                return result
            try:
                await current().wait_readable(self._channel)
            except OSError:  # For example, fs.epoll.max_user_watches is exhausted.
                await sleep(_POLL_INTERVAL)

    async def stop(self) -> Result:
        """Terminate the command, and wait for it to exit.

        This method is shielded from cancellation, but it doesn't wait forever. If it times out, the result
        has `stop_error` set.
        """
        if self._result is not None:
            return self._result
        self._send("stop")
        self._stop_deadline = min(self._stop_deadline, boottime() + self._job.stop_within)
        await shielded(INFINITY, self._wait_for_stop)
        if self._result is None:
            return Result(exited=False, returncode=None, stop_error="the supervisor is not responding")
        return self._result

    def restart(self, variables: Mapping[str, str], deadline: float) -> bool:
        """Run the command again under the same supervisor, with `variables` added to the job's environment.

        Returns:
            False if the supervisor is no longer available. The command has not been started in that case.
        """
        if not self._check_idle():
            return False
        self._idle = False
        self._result = None
        self._command_pid = None
        self._has_stopped = False
        self._stop_deadline = math.inf
        self._send("start", deadline, dict(variables))
        return True

    def close(self) -> None:
        """Shut down the supervisor if it is idle."""
        if self._check_idle():
            # SIGKILL works even if the supervisor is stopped, so waitpid() won't hang.
            send_signal(self._supervisor_pid, signal.SIGKILL)
            self._reap_supervisor()

    def stop_without_supervisor(self) -> None:
        """Terminate the command's remaining processes after the supervisor has died or hung.

        This process must be a subreaper, and must have no other children.
        """
        survive_forwarded_signals()
        if self.poll() is None:
            os.kill(self._supervisor_pid, signal.SIGKILL)
        deadline = min(self._stop_deadline, boottime() + self._job.stop_within)
        if stop_error := stop_and_clean_up(ProcessTree(), self._job, deadline):
            self._job.log(f"may have left something running: {stop_error}")

    def _send(self, *message: object) -> None:
        if self._result is None:
            send_message(self._channel, *message)

    async def _wait_for_stop(self) -> None:
        with move_on_after(self._job.stop_within + _STOP_MARGIN):
            await self.wait()
            return
        if self.poll() is None and self._has_stopped:
            with move_on_after(_HANDOVER_TIMEOUT):
                await self.wait()

    def _handle_result(self, result: Result, state: NextState) -> None:
        self._result = result
        if state is NextState.IDLE:
            self._idle = True
        elif state is NextState.REAPING:
            self._channel.close()
            _lingering_pids.add(self._supervisor_pid)
        else:
            self._reap_supervisor()

    def _handle_supervisor_death(self) -> None:
        self._result = Result(exited=False, returncode=None, stop_error="the supervisor was killed")
        self._reap_supervisor()
        # A reusable supervisor doesn't set a parent death signal, so we have to kill the command ourselves.
        if self._command_pid is not None:
            send_signal(-self._command_pid, signal.SIGKILL)

    def _check_idle(self) -> bool:
        """Return whether the supervisor is waiting for another run. Reap it if it died while waiting."""
        if self._idle:
            try:
                receive_message(self._channel)
            except EOFError:
                self._reap_supervisor()
        return self._idle

    def _reap_supervisor(self) -> None:
        self._idle = False
        self._channel.close()
        with contextlib.suppress(ChildProcessError):  # Raised if this process ignores SIGCHLD.
            os.waitpid(self._supervisor_pid, 0)


def _fork_supervisor(job: Job, deadline: float) -> tuple[int, socket.socket]:
    """Fork a supervisor, and return its pid and a socket that is connected to it."""
    parent_end, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    parent_end.setblocking(False)
    child_end.setblocking(False)
    try:
        with child_end, signals_blocked(), warnings.catch_warnings():
            # Python warns about forking a multithreaded process, because another thread may hold a lock.
            # The supervisor never acquires a lock, so we can ignore the warning.
            warnings.simplefilter("ignore", DeprecationWarning)
            pid = os.fork()
            if pid == 0:
                run_supervisor(job, deadline, child_end)
    except OSError:
        parent_end.close()
        raise
    return pid, parent_end


def _reap_lingering_supervisors() -> None:
    for pid in list(_lingering_pids):
        with contextlib.suppress(ChildProcessError):  # Raised if this process ignores SIGCHLD.
            reaped_pid, _ = os.waitpid(pid, os.WNOHANG)
            if reaped_pid == 0:
                continue
        _lingering_pids.discard(pid)
