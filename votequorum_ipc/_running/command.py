"""An adapter that lets `run_permitted` run a command under a supervisor."""

from __future__ import annotations

import errno
import signal
from typing import Final, NoReturn

import trio

from .._process.procfs import has_own_proc
from .._process.supervised import SupervisedProcess
from .._process.supervisor import Job, Result
from .._util.backoff import JitteredBackoff
from .._util.kernel import become_subreaper
from .runner import Interrupted, StopFailed

# How long to wait before retrying if the system cannot create a process, in seconds.
_INITIAL_RETRY_DELAY: Final = 1.0
_MAX_RETRY_DELAY: Final = 60.0


class CommandExited(Exception):
    """The command has exited on its own, and none of its processes remain.

    The message is a verb phrase such as "exited with status 1", because we log it after the command's name.
    """

    def __init__(self, result: Result, exit_code: int) -> None:
        if result.start_error:
            message = f"cannot be started: {result.start_error}"
        else:
            message = f"exited with status {exit_code}"
        if result.leftovers:
            message += (
                f"; terminated {result.leftovers} of its child processes, which were still running "
                "(the command must stay in the foreground instead of daemonizing)"
            )
        super().__init__(message)
        self.exit_code = exit_code


class SupervisedCommand:
    """A command that can be run repeatedly, each time under a supervisor.

    The supervisor terminates the command when the deadline passes, even if this process dies or hangs.

    Raises:
        OSError: If we can't track child processes in this environment. We refuse to run the command in that
            case, because its children might keep running after quorum is lost.
    """

    def __init__(self, job: Job) -> None:
        if not has_own_proc():
            raise OSError(
                errno.ENOSYS,
                "cannot track child processes, because /proc is missing or belongs to another pid namespace; "
                "mount /proc for this namespace",
            )
        # If the supervisor is killed, its descendants are reparented to this process.
        try:
            become_subreaper()
        except OSError as error:
            raise OSError(
                error.errno,
                f"cannot track child processes: prctl(PR_SET_CHILD_SUBREAPER) failed: {error.strerror}; "
                "allow prctl in the seccomp profile",
            ) from None
        self.exit_code: int | None = None
        """The command's most recent exit code, as a shell would report it. Reset to None each time the
        command starts."""
        self._job = job
        self._deadline = 0.0
        self._process: SupervisedProcess | None = None
        self._backoff = JitteredBackoff(_INITIAL_RETRY_DELAY, _MAX_RETRY_DELAY)

    @property
    def running(self) -> bool:
        """Whether any of the command's processes might still be running."""
        return self._process is not None

    def set_deadline(self, deadline: float) -> None:
        self._deadline = deadline
        if self._process is not None:
            self._process.set_deadline(deadline)

    def send_signal(self, signum: signal.Signals) -> None:
        """Send a signal to the command, if it is running."""
        if self._process is not None:
            self._process.send_signal(signum)

    async def run(self) -> NoReturn:
        """Run the command once. On cancellation, terminate it and wait for it to exit.

        Raises:
            CommandExited: The command exited on its own.
            StopFailed: Some of the command's processes may still be running.
            Interrupted: The deadline passed, or we could not start the supervisor process.
        """
        self.exit_code = None
        process = SupervisedProcess(self._job, self._deadline)
        self._process = process
        try:
            result = await process.wait()
        except trio.Cancelled:
            self._handle_result(await process.stop())
            raise
        self._handle_result(result)

        if result.start_error:
            delay = self._backoff.pause()
            self._job.log(f"cannot be started: {result.start_error}; retrying in {delay:.0f} s")
            await trio.sleep(delay)
            raise Interrupted
        self._backoff.reset()
        raise Interrupted("the command's deadline was not extended in time")

    def close(self) -> None:
        """Kill the supervisor, and terminate any of the command's processes that are still running."""
        if self._process is not None:
            self._process.stop_without_supervisor()

    def _handle_result(self, result: Result) -> None:
        """Record the result of a run, and raise `StopFailed` or `CommandExited` if appropriate."""
        supervisor_lost = bool(result.stop_error) and result.returncode is None
        # If the supervisor has died or hung, keep the handle so that `close` can terminate the remaining
        # processes.
        if not supervisor_lost:
            self._process = None
        if result.stop_error:
            raise StopFailed(result.stop_error) from None
        self.exit_code = _shell_exit_code(result.returncode)
        if result.exited:
            raise CommandExited(result, self.exit_code) from None


def _shell_exit_code(returncode: int | None) -> int:
    if returncode is None:
        return 0
    if returncode < 0:
        signum = -returncode
        return 128 + signum
    return returncode
