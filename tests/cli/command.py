"""Runs `votequorum-ipc` as a user would: as a separate process, on a daemon's host.

`votequorum_ipc`, `run_cli` and `as_nobody` run the command to completion, and `start` runs it in the
background. These functions fork the process from a server that has already imported everything (see
`forkserver`), which saves half a second of CPU. Use `COMMAND` if a test needs a fresh interpreter, or if
another program has to start the command.
"""

from __future__ import annotations

import atexit
import functools
import json
import os
import signal
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Any, Self

from harness.daemon import Daemon
from harness.host import ROOT, Host
from harness.skipping import NOBODY
from harness.waiting import DEADLINE, DeadlineError, eventually

from .forkserver import ForkServer, Started

COMMAND = [sys.executable, "-m", "votequorum_ipc"]
_AS_NOBODY = f"""
import importlib, os, sys
from votequorum_ipc.cli import app, main
from votequorum_ipc.cli.common import tables
for name in app.COMMANDS:
    importlib.import_module("votequorum_ipc.cli." + name)
os.setgroups([])
os.setresgid({NOBODY}, {NOBODY}, {NOBODY})
os.setresuid({NOBODY}, {NOBODY}, {NOBODY})
main()
"""
"""The imports come first, because the other user may not be able to read the interpreter's directory."""

AS_NOBODY = [sys.executable, "-c", _AS_NOBODY]
"""The command, run as an unprivileged user."""

ENVIRONMENT = {**os.environ, "PYTHONPATH": str(ROOT), "COLUMNS": "80"}

Result = subprocess.CompletedProcess[str]
Line = dict[str, Any]


def votequorum_ipc(daemon: Daemon, *arguments: str) -> Result:
    """Run the command on a daemon's host."""
    return on_host(daemon.host, *arguments)


def as_nobody(daemon: Daemon, *arguments: str) -> Result:
    """Run the command on a daemon's host as an unprivileged user."""
    return on_host(daemon.host, *arguments, uid=NOBODY)


def on_host(host: Host, *arguments: str, uid: int = 0) -> Result:
    """Run the command on a host, optionally as another user."""
    return _server().run(arguments, ENVIRONMENT, typed="", timeout=DEADLINE, host=host, uid=uid)


def run_cli(*arguments: str, typed: str = "") -> Result:
    """Run the command without a daemon, with `typed` as its standard input."""
    return _server().run(arguments, ENVIRONMENT, typed=typed, timeout=DEADLINE)


def start(
    *arguments: str,
    stdin: int | IO[Any] = 0,
    stdout: int | IO[Any] = 1,
    stderr: int | IO[Any] = 2,
    more: Mapping[str, str] = {},
    **how: Any,
) -> Started:
    """Start the command, adding `more` to its environment. `how` is passed to `ForkServer.start`."""
    return _server().start(arguments, {**ENVIRONMENT, **more}, (stdin, stdout, stderr), **how)


@functools.cache
def _server() -> ForkServer:
    """Return the fork server for this test run, starting it if necessary."""
    server = ForkServer(ENVIRONMENT)
    atexit.register(server.close)
    return server


def status(daemon: Daemon, *arguments: str) -> Line:
    """The output of `status --json`."""
    shape: Line = json.loads(votequorum_ipc(daemon, "status", "--json", *arguments).stdout)
    return shape


class Monitor:
    """A running `monitor --json`. Its output goes to a file, so tests see only what it flushes.

    We use a long timeout by default, so that `monitor` doesn't report an unknown state just because the
    machine is busy.
    """

    def __init__(self, daemon: Daemon, directory: Path, *arguments: str) -> None:
        self._output = directory / f"monitor-{daemon.nodeid}.json"
        self._errors = directory / f"monitor-{daemon.nodeid}.err"
        with self._output.open("wb") as output, self._errors.open("wb") as errors:
            words = ("monitor", "--json", "--patience", "100", *arguments)
            self._process = start(*words, stdout=output, stderr=errors, host=daemon.host)

    def __enter__(self) -> Self:
        try:
            self.wait_for("status")
        except BaseException:
            self._kill()
            raise
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._kill()

    def lines(self) -> list[Line]:
        """All complete lines so far."""
        text = self._output.read_text()
        return [json.loads(line) for line in text[: text.rfind("\n") + 1].splitlines()]

    def events(self) -> list[Line]:
        """Return the lines that follow the initial state, with their timestamps removed.

        We omit link changes, because they depend on when `monitor` happens to poll the links.
        """
        lines = [line for line in self.lines()[1:] if line["event"] != "link"]
        return [{key: value for key, value in line.items() if key != "time"} for line in lines]

    def wait_for(self, event: str, **values: Any) -> Line:
        """Block until there is a line for `event` with these values, and return the first such line."""
        wanted = {"event": event, **values}

        def found() -> Line | None:
            for line in self.lines():
                if wanted.items() <= line.items():
                    return line
            assert self._process.poll() is None, f"monitor has exited: {self.errors()}"
            return None

        line = eventually(found, otherwise=lambda: f"a line with {wanted} among {self.lines()}")
        assert line
        return line

    def interrupt(self) -> int:
        """Send SIGINT, as Ctrl-C does; return the exit code."""
        self._process.send_signal(signal.SIGINT)
        return self.wait()

    def wait(self) -> int:
        """Wait for the process to exit, and return its exit status."""
        try:
            return self._process.wait(DEADLINE)
        except subprocess.TimeoutExpired:
            raise DeadlineError(f"monitor has not exited: {self.lines()} {self.errors()}") from None

    def errors(self) -> str:
        """Return everything that the process has written to stderr."""
        return self._errors.read_text()

    def _kill(self) -> None:
        self._process.kill()
        self._process.wait()
