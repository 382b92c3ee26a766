"""End-to-end checks that run one generated case against a server or client program."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Final

from ..strategies import Frame, ServerScript
from ..strategies.steps import Connect, Step
from .attacker import SERVED, attack
from .command import Command, serving
from .leaks import find_leak, held_resources
from .processes import describe_exit, output_excerpt, wait_for_exit
from .server import running_server

# isort: split
# Keep this import last. If hypothesis isn't installed, we want the import from `strategies` to fail first,
# because its error message explains what to install.
from .runs import Run, running

_UBSAN_SUPPRESSIONS: Final = Path(__file__).with_name("ubsan.supp")

_SANITIZER_OPTIONS: Final = {
    "ASAN_OPTIONS": "abort_on_error=1:detect_leaks=0",
    "UBSAN_OPTIONS": f'abort_on_error=1:halt_on_error=1:suppressions="{_UBSAN_SUPPRESSIONS}"',
}
"""Make the sanitizers abort. Otherwise, AddressSanitizer would exit with status 1, which looks like a handled
error, and UndefinedBehaviorSanitizer would let the program continue."""

_EXIT_TIMEOUT: Final = 1.0
"""Seconds to wait for the exit status of a server that has stopped responding."""


class ProgramFailed(AssertionError):
    """The program under test crashed, hung, leaked, or exited with an unexpected status."""


@dataclass(frozen=True)
class ClientRun:
    """The result of `check_client`.

    Attributes:
        returncode: The client's exit status.
        stdout: What the client wrote to standard output.
        stderr: What the client wrote to standard error.
        sent: The responses and events that the server sent, in order. The client may not have read all the
            events. If a message was malformed, `fields` has the values before the mutation, or only `error`.
    """

    returncode: int
    stdout: str
    stderr: str
    sent: tuple[Frame, ...] = field(repr=False)


def check_server(
    command: Command,
    address: str,
    steps: Sequence[Step],
    *,
    probe: bytes | None = None,
    timeout: float = 5.0,
    check_leaks: bool = False,
) -> None:
    """Start a server, attack it with the given steps, and check that it can still serve other clients.

    Sanitizers are configured to abort on the first error. You can override this by setting `ASAN_OPTIONS` or
    `UBSAN_OPTIONS`.

    Args:
        command: The server program and its arguments.
        address: The server's address. Any "{service}" in it is replaced with the service name.
        steps: A case from `strategies.attacks`.
        probe: The request that a well-behaved client sends to check that the server works; see `attack`.
        timeout: How many seconds to wait for the server before treating it as hung.
        check_leaks: Also check that the server releases its file descriptors and shared memory within
            `timeout` after its clients have gone. Resources that it acquires only once don't count: if it
            holds more than before, we repeat the steps, and it must not gain any more. Child processes are
            not checked.

    Raises:
        ProgramFailed: If the server crashed, hung, leaked or refused the well-behaved client.
        RuntimeError: If the address is already in use, or the server exits before it starts listening.
        TimeoutError: If the steps use a service whose socket never appears.
    """
    __tracebackhide__ = True
    services = sorted({step.service for step in steps if isinstance(step, Connect)})
    with (
        running(command, steps, timeout) as run,
        serving(command, address, services=services or None, env=_environment(run)) as process,
    ):

        def attack_once() -> None:
            __tracebackhide__ = True
            verdict = attack(address, steps, patience=run.timeout, probe=probe)
            if verdict != SERVED:
                raise ProgramFailed(f"{command[0]} {_diagnose(process, verdict, run)}")

        if not check_leaks:
            attack_once()
            return
        before = held_resources(process.pid)
        attack_once()
        if leak := find_leak(process.pid, before, attack_once, run.timeout):
            run.timed_out = True
            amounts = ", ".join(f"{count} x {kind}" for kind, count in sorted(leak.items()))
            raise ProgramFailed(f"{command[0]} leaks with each attack: {amounts}")


def _diagnose(process: subprocess.Popen[bytes], verdict: str, run: Run) -> str:
    """Describe why a server didn't serve the well-behaved client."""
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(min(_EXIT_TIMEOUT, run.timeout))
    if process.returncode is not None:
        return describe_exit(process.returncode)
    run.timed_out = True
    if not run.is_reported:
        process.kill()  # Don't wait for a hung server to handle SIGTERM.
    return f"is running, but another client was not served ({verdict})"


def check_client(
    command: Command,
    script: ServerScript,
    *,
    address: str = "@{service}",
    exit_codes: Collection[int] = (0, 1),
    timeout: float = 15.0,
) -> ClientRun:
    """Run a client against a hostile server, and check that it exits normally.

    Sanitizers are configured to abort on the first error. You can override this by setting `ASAN_OPTIONS` or
    `UBSAN_OPTIONS`.

    Args:
        command: The client program and its arguments. The client must exit on its own.
        script: A case from `strategies.server_scripts`.
        address: Where the server listens. The default is libqb's standard address, which only works if
            corosync isn't running in the same network namespace.
        exit_codes: The exit statuses that count as normal.
        timeout: How many seconds to wait for the client to exit before treating it as hung. libqb takes two
            seconds to notice each disconnect that happens during a call.

    Returns:
        The client's exit status and output, and the messages that the server sent, for your own assertions.

    Raises:
        ProgramFailed: If the client crashed, hung, or exited with a status that is not in `exit_codes`.
        RuntimeError: If the client never connected, which means that nothing was tested.
        OSError: If the address is already in use.
    """
    __tracebackhide__ = True
    with (
        running(command, script, timeout) as run,
        tempfile.TemporaryFile() as stdout,
        tempfile.TemporaryFile() as stderr,
    ):
        with running_server(script, address) as server:
            returncode = _call(command, stdout, stderr, run)

        error: Exception
        if returncode is None:
            run.timed_out = True
            error = ProgramFailed(f"{command[0]} did not exit within {run.timeout:g} seconds")
        elif returncode not in exit_codes:
            error = ProgramFailed(f"{command[0]} {describe_exit(returncode)}")
        elif not server.connections:
            error = RuntimeError(f"{command[0]} {describe_exit(returncode)} without connecting to {address}")
        else:
            sent = tuple(message.frame() for message in server.session.sent if message.layout is not None)
            return ClientRun(returncode, _text(stdout), _text(stderr), sent)
        if excerpt := "\n".join(filter(None, map(output_excerpt, [stdout, stderr]))):
            error.add_note(f"the client printed:\n{excerpt}\n")
        raise error


def _call(command: Command, stdout: IO[bytes], stderr: IO[bytes], run: Run) -> int | None:
    """Run a command, and return its exit status, or None if it had to be killed."""
    environment = _environment(run)
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=environment
    ) as process:
        try:
            return wait_for_exit(process, run.timeout)
        finally:
            process.kill()


def _text(output: IO[bytes]) -> str:
    output.seek(0)
    return output.read().decode(errors="replace")


def _environment(run: Run) -> dict[str, str]:
    # Symbolizing a stack trace can take ten times as long as the rest of a case.
    symbolize = int(run.is_reported)
    environment = dict(os.environ)
    for variable, defaults in _SANITIZER_OPTIONS.items():
        # Later options take precedence.
        environment[variable] = f"{defaults}:symbolize={symbolize}:{os.environ.get(variable, '')}"
    return environment
