"""End-to-end checks that run one generated case against a server or client program."""

from __future__ import annotations

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from ..strategies import ServerScript
from ..strategies.steps import Connect, Step
from .attacker import SERVED, attack
from .command import Command, serving
from .processes import describe_exit, output_excerpt
from .server import running_server

# isort: split
# Keep this import last. If hypothesis isn't installed, we want the import from `strategies` to fail first,
# because its error message explains what to install.
from hypothesis import currently_in_test_context

_UBSAN_SUPPRESSIONS: Final = Path(__file__).with_name("ubsan.supp")

_SANITIZER_OPTIONS: Final = {
    "ASAN_OPTIONS": "abort_on_error=1:detect_leaks=0",
    "UBSAN_OPTIONS": f'abort_on_error=1:halt_on_error=1:suppressions="{_UBSAN_SUPPRESSIONS}"',
}
"""Make the sanitizers abort. Otherwise, AddressSanitizer would exit with status 1, which looks like a handled
error, and UndefinedBehaviorSanitizer would let the program continue."""

_EXIT_TIMEOUT: Final = 1.0
"""Seconds to wait for the exit status of a server that has stopped responding."""

_failed_cases: dict[str, set[int]] = {}
"""Maps each command to the hashes of its failing cases; see `_is_shrinking`."""


class ProgramFailed(AssertionError):
    """The program under test crashed, hung, or exited with an unexpected status."""


def check_server(
    command: Command,
    address: str,
    steps: Sequence[Step],
    *,
    probe: bytes | None = None,
    timeout: float = 5.0,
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

    Raises:
        ProgramFailed: If the server crashed, hung or refused the well-behaved client.
        RuntimeError: If the address is already in use, or the server exits before it starts listening.
        TimeoutError: If the steps use a service whose socket never appears.
    """
    __tracebackhide__ = True
    services = sorted({step.service for step in steps if isinstance(step, Connect)})
    environment = _environment(command, steps)
    with serving(command, address, services=services or None, env=environment) as process:
        verdict = attack(address, steps, patience=timeout, probe=probe)
        if verdict == SERVED:
            return
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(_EXIT_TIMEOUT)
        if process.returncode is None:
            problem = f"is running, but another client was not served ({verdict})"
        else:
            problem = describe_exit(process.returncode)
        _record_failure(command, steps)
        raise ProgramFailed(f"{command[0]} {problem}")


def check_client(
    command: Command,
    script: ServerScript,
    *,
    address: str = "@{service}",
    exit_codes: Collection[int] = (0, 1),
    timeout: float = 15.0,
) -> None:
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

    Raises:
        ProgramFailed: If the client crashed, hung, or exited with a status that is not in `exit_codes`.
        RuntimeError: If the client never connected, which means that nothing was tested.
        OSError: If the address is already in use.
    """
    __tracebackhide__ = True
    with tempfile.TemporaryFile() as output:
        with running_server(script, address) as server:
            try:
                returncode = subprocess.call(
                    command,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    env=_environment(command, script),
                    timeout=timeout,
                )
            except subprocess.TimeoutExpired:
                returncode = None

        error: Exception
        if returncode is None:
            error = ProgramFailed(f"{command[0]} did not exit within {timeout:g} seconds")
        elif returncode not in exit_codes:
            error = ProgramFailed(f"{command[0]} {describe_exit(returncode)}")
        elif not server.connections:
            error = RuntimeError(f"{command[0]} {describe_exit(returncode)} without connecting to {address}")
        else:
            return
        if excerpt := output_excerpt(output):
            error.add_note(f"the client printed:\n{excerpt}\n")
    _record_failure(command, script)
    raise error


def _environment(command: Command, case: object) -> dict[str, str]:
    # Symbolizing a stack trace can take ten times as long as the rest of a case.
    symbolize = 0 if _is_shrinking(command, case) else 1
    environment = dict(os.environ)
    for variable, defaults in _SANITIZER_OPTIONS.items():
        # Later options take precedence.
        environment[variable] = f"{defaults}:symbolize={symbolize}:{os.environ.get(variable, '')}"
    return environment


def _is_shrinking(command: Command, case: object) -> bool:
    """Return whether this run is an intermediate attempt at shrinking a failure.

    hypothesis doesn't print the failures of these attempts. When it has finished shrinking, it runs the final
    case again and reports that run. This means that a reported case has always failed once before. If we have
    already seen a failure and this case isn't one that failed, we must still be shrinking.
    """
    failed = _failed_cases.get(repr(command))
    if not failed or not currently_in_test_context():
        return False
    return hash(repr(case)) not in failed


def _record_failure(command: Command, case: object) -> None:
    _failed_cases.setdefault(repr(command), set()).add(hash(repr(case)))
