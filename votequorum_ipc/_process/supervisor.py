"""The guardian of one run of a command: a process that starts the command, and ends it in time.

Strategy: it waits for three things only: a word from the program that wants the command, the end of a child,
and the time until which the command may run. While the command may go on, the program keeps sending a later
time. If the program hangs or dies, no later time comes: the guardian ends the command, and reports that.

The words are "until TIME", "signal NUMBER" and "end". The last answer is an `Ended`.
"""

from __future__ import annotations

import contextlib
import gc
import json
import os
import signal
import socket
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final, NoReturn

from .._util.kernel import boottime
from .descendants import Descendants

NOT_EXECUTABLE: Final = 126
NOT_FOUND: Final = 127
"""The status of a command that cannot be started, as with env(1)."""

WORD_SIZE: Final = 1024
"""The most bytes of a word or an answer."""

_WORD_WITHIN: Final = 1.0
"""How many seconds the program may take to say a word, until it counts as hanging."""

_TO_THE_GROUP: Final = (signal.SIGINT, signal.SIGQUIT)
"""Signals that a terminal sends to a whole process group. The guardian does the same."""

FOR_THE_COMMAND: Final = {signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGTERM, *_TO_THE_GROUP}
"""A service manager may send these to every process of a service. The guardian ends last all the same."""


def _nothing(*_: object) -> None:
    """Do nothing."""


@dataclass(frozen=True, slots=True)
class Task:
    """What the guardian is for."""

    command: Sequence[str]
    environment: Mapping[str, str]
    stop_within: float
    """Seconds from SIGTERM until nothing is left, the clean-up included."""
    cleanup: str | None = None
    """For /bin/sh, after the end of the command."""
    say: Callable[[str], None] = _nothing
    """Writes a line to the log. Must not wait."""
    ended_without_program: Callable[[], None] = _nothing
    """Called in the guardian when the command has ended and the program cannot tell anyone."""
    stdin: int | None = None
    stdout: int | None = None
    """As for `subprocess.Popen`."""


@dataclass(frozen=True, slots=True)
class Ended:
    """How a run has ended. Nothing of it is left, if `failure` is empty."""

    by_itself: bool
    status: int | None
    """The command's exit status, or -N for signal N; None if the guardian has not seen it."""
    left_behind: int = 0
    """How many other processes were left when it had ended by itself. They were ended too."""
    not_started: str = ""
    """Why the command could not be started. If `by_itself` is set, the command itself is the reason."""
    failure: str = ""
    """Why something that the clean-up should have ended may still run."""


def be_guardian(task: Task, until: float, program: socket.socket) -> NoReturn:
    """Run the command once in this forked process, tell `program` how it has ended, and exit."""
    status = 1
    try:
        gc.disable()  # what it would finalize belongs to the parent
        signal.set_wakeup_fd(-1)
        leave_signals_to_others()
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.setsid()
        with contextlib.suppress(OSError):  # /proc may be read-only
            Path("/proc/self/comm").write_text("votequorum-guard", encoding="utf-8")
        _close_all_but(program.fileno(), task.stdin, task.stdout)
        answer = asdict(_Guardian(task, until, program).run())
        with contextlib.suppress(OSError):
            program.send(json.dumps(answer).encode())
        status = 0
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(status)


def leave_signals_to_others() -> None:
    """Go on after a signal that is meant for the command."""
    for number in (signal.SIGABRT, *FOR_THE_COMMAND):
        signal.signal(number, _nothing)


def _close_all_but(*kept: int | None) -> None:
    """Close what belongs to the parent: its connections would seem to live as long as this process."""
    for path in [*Path("/proc/self/fd").iterdir()]:
        descriptor = int(path.name)
        with contextlib.suppress(OSError):  # the directory's own has been closed
            if descriptor not in kept and not os.get_inheritable(descriptor):
                os.close(descriptor)


class _Guardian:
    def __init__(self, task: Task, until: float, program: socket.socket) -> None:
        self._task = task
        self._until = until
        self._program = program
        self._processes = Descendants()
        self._told_to_end = False
        self._program_died = False

    def run(self) -> Ended:
        task, processes = self._task, self._processes
        try:
            command = processes.start(task.command, task.environment, task.stdin, task.stdout)
        except OSError as error:
            status = NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE
            return Ended(error.filename is not None, status, not_started=error.strerror or "")
        while not (by_itself := processes.status(command) is not None):
            self._listen(command)
            if self._told_to_end or self._program_died or boottime() >= self._until:
                break
            processes.wait(self._until, self._program.fileno())
        left_behind = len(processes.left()) if by_itself else 0
        if self._program_died:
            task.say("ends: the process that watched over it has died")
        failure = end_all(processes, task, min(boottime(), self._until) + task.stop_within)
        if not (by_itself or self._told_to_end):
            # If the program lives, it has noticed too that the time has run out.
            processes.wait(boottime() + _WORD_WITHIN, self._program.fileno())
        self._listen(command)
        if not (by_itself or self._told_to_end or self._program_died):
            task.say("has ended: the process that watches over it hangs")
        if self._program_died or not (by_itself or self._told_to_end):
            task.ended_without_program()
        return Ended(by_itself, processes.status(command), left_behind, failure=failure)

    def _listen(self, command: int) -> None:
        """Take all words from the program."""
        while not self._program_died:
            try:
                word, _, value = self._program.recv(WORD_SIZE).decode().partition(" ")
            except BlockingIOError:
                break
            except ConnectionError:
                word = ""
            match word:
                case "until":
                    self._until = float(value)
                case "signal":
                    self._forward(command, signal.Signals(int(value)))
                case "end":
                    self._told_to_end = True
                case _:
                    self._program_died = True

    def _forward(self, command: int, number: signal.Signals) -> None:
        # Until its status is taken, no other process gets its number.
        if self._processes.status(command) is None:
            kill = os.killpg if number in _TO_THE_GROUP else os.kill
            with contextlib.suppress(OSError):
                kill(command, number)


def end_all(processes: Descendants, task: Task, end: float) -> str:
    """End all children until `end`, and clean up. Returns why something may still run."""
    if task.cleanup is None:
        processes.end(end)
        return ""
    processes.end(end - task.stop_within / 2)
    # Better late than never.
    end = max(end, boottime() + task.stop_within / 2)
    try:
        cleanup = processes.start(["/bin/sh", "-c", task.cleanup], task.environment)
    except OSError as error:
        return f"the clean-up cannot be started: {error.strerror}"
    while processes.status(cleanup) is None and boottime() < end:
        processes.wait(end)
    status = processes.status(cleanup)
    processes.end(end)
    if status is None:
        return "the clean-up took too long and was killed"
    return f"the clean-up failed: {how_it_ended(status)}" if status else ""


def how_it_ended(status: int) -> str:
    """Such as "exit status 1" or "killed by SIGTERM"."""
    if status >= 0:
        return f"exit status {status}"
    names = {number.value: number.name for number in signal.Signals}
    return f"killed by {names.get(-status, f'signal {-status}')}"
