"""Start a hostile server and a client, and wait for the client to exit."""

from __future__ import annotations

import contextlib
import math
import subprocess
import tempfile
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import IO, Final

from ...strategies import Frame, ServerScript
from .._programs.descendants import kill_with_descendants
from .._programs.processes import describe_exit, output_text, wait_for_exit
from .._programs.sanitizers import sanitizer_environment
from .._shrinking.time_limits import Run
from ..command import Command
from ..server import IDLE_TIMEOUT, running_server
from .pauses import Patience, patience_for, remember_pause
from .verdict import exit_problem, find_report, output_excerpt, wait_for_children

CLIENT_TIMEOUT: Final = 15.0
"""The default `timeout` of `check_client`. If there is no timeout, a healthy run still ends after this."""


@dataclass(frozen=True)
class Success:
    """A run in which the client has exited normally."""

    returncode: int
    stdout: str
    stderr: str
    sent: tuple[Frame, ...]
    used_services: set[str]


@dataclass(frozen=True)
class Failure:
    """A run in which the client has failed, or in which nothing was tested."""

    description: str
    """A phrase that follows the client's name, such as "was killed by SIGSEGV"."""
    output: str
    """The relevant part of the client's output."""
    was_tested: bool
    """False if the client has exited normally without talking to the server."""


@dataclass(frozen=True)
class ClientCheck:
    """The arguments of `check_client` that apply to every run."""

    command: Command
    address: str
    exit_codes: Collection[int]
    idle_timeout: float | None
    check_exceptions: bool

    def run(self, script: ServerScript, run: Run, *, is_healthy_run: bool) -> Success | Failure:
        """Run the client once."""
        __tracebackhide__ = True
        command = self.command
        patience = self._patience(is_healthy_run)
        may_cut_short = is_healthy_run and self.idle_timeout != math.inf
        timeout = CLIENT_TIMEOUT if may_cut_short and run.timeout == math.inf else run.timeout
        with tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
            with contextlib.ExitStack() as listening:
                server = listening.enter_context(
                    running_server(
                        script,
                        self.address,
                        None,
                        patience.idle_timeout,
                        patience.activity_limit,
                        patience.final_timeout,
                    )
                )
                session = server.session
                activity = session.activity
                with _started(command, stdout, stderr, run) as process:
                    returncode = wait_for_exit(process, timeout)
                    longest_pause = max(activity.longest_pause, activity.idle_time())
                    activity_limit = math.inf
                    if returncode is None and may_cut_short:
                        if session.senders and longest_pause > IDLE_TIMEOUT:
                            # A client that polls, or handles events, until corosync stops is not hung.
                            listening.close()
                            longest_pause = activity.longest_pause
                            activity_limit = session.activity_at_new_message
                            returncode = wait_for_exit(process, run.timeout)
                        elif timeout < run.timeout:
                            returncode = wait_for_exit(process, run.timeout)

            run.timed_out = returncode is None
            wait_for_children(command, [stdout, stderr], run)
            report = find_report(command, returncode, [stderr, stdout])
            was_tested = True
            if returncode is None:
                description = f"did not exit within {run.timeout:g} seconds"
            elif problem := exit_problem(returncode, self.exit_codes, report, stderr, self.check_exceptions):
                description = problem
            elif not server.connections:
                description = f"{describe_exit(returncode)} without connecting to {self.address}"
                was_tested = False
            elif is_healthy_run and not activity.count:
                description = f"{describe_exit(returncode)} without sending libqb's handshake"
                was_tested = False
            else:
                if is_healthy_run:
                    remember_pause(command, longest_pause, activity_limit)
                    run.memory.has_healthy_run = True
                sent = tuple(message.frame() for message in session.sent if message.layout is not None)
                return Success(
                    returncode, output_text(stdout), output_text(stderr), sent, session.used_services
                )
            if was_tested:
                kill_with_descendants(process, [stdout, stderr])
            output = output_excerpt(command, returncode, report, [stdout, stderr])
            return Failure(description, output, was_tested)

    def _patience(self, is_healthy_run: bool) -> Patience:
        if is_healthy_run:
            return Patience(math.inf)
        if self.idle_timeout is None:
            return patience_for(self.command) or Patience()
        return Patience(self.idle_timeout)


@contextlib.contextmanager
def _started(
    command: Command, stdout: IO[bytes], stderr: IO[bytes], run: Run
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a client, and kill it with its descendants if it is still running when the block exits."""
    environment = sanitizer_environment(symbolize=run.is_reported)
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=environment
    ) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                kill_with_descendants(process, [stdout, stderr])
