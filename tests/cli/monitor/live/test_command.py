"""`monitor --live` as a user starts it: on a terminal, without one, and without textual."""

from __future__ import annotations

import contextlib
import os
import pty
import select
import signal
import sys
import termios
import time
import tty
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness.waiting import DEADLINE, DeadlineError, eventually
from tests.cli.command import run_cli, start
from tests.cli.forkserver import Started
from votequorum_ipc.cli.monitor import live

EXIT_ALTERNATE_SCREEN = b"\x1b[?1049l"
"""The escape sequence that leaves the alternate screen and restores the terminal's previous contents."""


@dataclass
class Terminal:
    """A program on a terminal of 80 columns and 24 lines."""

    process: Started
    master: int
    output: bytes = b""

    def read_until(self, wanted: bytes) -> None:
        """Read until the terminal has received these bytes."""
        deadline = time.monotonic() + DEADLINE
        while wanted not in self.output:
            if time.monotonic() > deadline:
                raise DeadlineError(f"expected {wanted!r}; the terminal received {self.output!r}")
            if select.select([self.master], [], [], 1)[0]:
                try:
                    self.output += os.read(self.master, 65536)
                except OSError:  # the other end is closed
                    raise DeadlineError(
                        f"expected {wanted!r}; the terminal received {self.output!r}"
                    ) from None

    def drain(self) -> None:
        """Read any pending output, so that the program doesn't block."""
        with contextlib.suppress(OSError):  # the other end is closed
            while select.select([self.master], [], [], 0)[0]:
                self.output += os.read(self.master, 65536)

    def is_stopped(self) -> bool:
        return "State:\tT" in Path(f"/proc/{self.process.pid}/status").read_text()

    def has_echo(self) -> bool:
        return bool(termios.tcgetattr(self.master)[tty.LFLAG] & termios.ECHO)

    def set_echo(self) -> None:
        attributes = termios.tcgetattr(self.master)
        attributes[tty.LFLAG] |= termios.ECHO
        termios.tcsetattr(self.master, termios.TCSANOW, attributes)

    def press(self, keys: bytes) -> None:
        """Send key presses to the program."""
        os.write(self.master, keys)


@contextlib.contextmanager
def terminal(*arguments: str, kind: str = "xterm-256color") -> Iterator[Terminal]:
    """Run the command on a pseudo-terminal, with TERM set to `kind`."""
    master, slave = pty.openpty()
    size = {"TERM": kind, "COLUMNS": "80", "LINES": "24"}
    with start(*arguments, stdin=slave, stdout=slave, stderr=slave, more=size) as process:
        os.close(slave)
        yield Terminal(process, master)
    os.close(master)


@pytest.mark.parametrize("end", ["q", "SIGTERM"])
def test_terminal_restored_on_exit(end: str) -> None:
    with terminal("monitor", "--live", "--demo") as there:
        there.read_until(b" QUORATE ")
        if end == "q":
            there.press(b"q")
        else:
            there.process.send_signal(signal.SIGTERM)
        there.read_until(EXIT_ALTERNATE_SCREEN)
        assert there.process.wait(DEADLINE) == 0


@pytest.mark.extended
@pytest.mark.parametrize("stop", [signal.SIGSTOP, signal.SIGTSTP], ids=["SIGSTOP", "SIGTSTP"])
@pytest.mark.parametrize("under_a_shell", [False, True])
def test_terminal_restored_after_sigcont(stop, under_a_shell) -> None:
    with terminal("monitor", "--live", "--demo") as there:
        there.read_until(b" QUORATE ")
        there.process.send_signal(stop)
        eventually(lambda: there.drain() or there.is_stopped())
        if under_a_shell:
            there.set_echo()  # A shell restores its own mode when a job stops.
        there.process.send_signal(signal.SIGCONT)
        eventually(lambda: there.drain() or not there.has_echo(), otherwise="the terminal is in raw mode")
        there.process.send_signal(signal.SIGTERM)
        eventually(lambda: there.drain() or there.process.poll() is not None, otherwise="the command exits")
        assert (there.process.poll(), there.has_echo()) == (0, True)


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (("--live",), "--live requires a terminal"),
        (("--live", "--json"), "--json cannot be combined with --live"),
        (("--live", "--exec", "true"), "--exec cannot be combined with --live"),
        (("--live", "--demo", "--address", "@x-votequorum"), "--address cannot be combined with --demo"),
        (("--demo",), "--demo requires --live"),
    ],
)
def test_invalid_options_are_usage_errors(arguments: tuple[str, ...], said: str, unused_address: str) -> None:
    if "--demo" not in arguments:  # It rejects any address.
        arguments = (*arguments, "--address", unused_address)
    result = run_cli("monitor", *arguments)
    assert result.returncode == os.EX_USAGE
    assert said in " ".join(result.stderr.split())


def test_dumb_terminal_is_refused() -> None:
    with terminal("monitor", "--live", kind="dumb") as there:
        there.read_until(b"TERM=xterm")
        assert there.process.wait(DEADLINE) == os.EX_USAGE


def test_missing_dependency_names_extra(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(live, "find_spec", lambda name: None)
    monkeypatch.setenv("TERM", "xterm")
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: True)
    with pytest.raises(SystemExit, match="1"):
        live.run_live(1, None, live=True, demo=False, others={})
    assert "'.[live]'" in capsys.readouterr().err
