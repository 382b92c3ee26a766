"""One run of a command in the care of a guardian, as the program sees it that wants the command."""

from __future__ import annotations

import contextlib
import json
import math
import os
import signal
import socket
import warnings
from typing import Final

from .._util.kernel import boottime
from ..ipc.backend import INFINITY, current, move_on_after, shielded, sleep
from .descendants import Descendants, check_proc, descendants
from .supervisor import WORD_SIZE, Ended, Task, be_guardian, end_all, leave_signals_to_others

_LATE: Final = 0.5
"""How many seconds the guardian may be late with ending the command, until it counts as hanging."""

_LOOK: Final = 0.1
"""Seconds between two looks for the guardian's answer, where the system cannot watch for it."""

_TELLING: Final = 5.0
"""How many more seconds the guardian has when nothing runs any more: it may be telling other nodes."""


class GuardedRun:
    """A running command. It ends in time even if this process dies or hangs."""

    def __init__(self, task: Task, until: float) -> None:
        """Start it. It may run until `until`, on the clock of `boottime`."""
        self._task = task
        self._how: Ended | None = None
        self._end_by = math.inf
        try:
            check_proc()
            self._pid, self._guardian = _start_guardian(task, until)
        except OSError as error:
            self._how = Ended(by_itself=False, status=None, not_started=error.strerror or "")

    def may_run_until(self, when: float) -> None:
        """Change the time at which the guardian ends it."""
        self._say(f"until {when}" if when > boottime() else "end")

    def forward(self, number: signal.Signals) -> None:
        """Send a signal to the command."""
        self._say(f"signal {int(number)}")

    def how(self) -> Ended | None:
        """How it has ended; None if it has not ended yet."""
        if self._how is None:
            try:
                answer = self._guardian.recv(WORD_SIZE)
            except BlockingIOError:
                return None
            except ConnectionError:
                answer = b""
            killed = Ended(by_itself=False, status=None, failure="its guardian was killed")
            self._how = Ended(**json.loads(answer)) if answer else killed
            self._guardian.close()
            with contextlib.suppress(ChildProcessError):  # this process ignores SIGCHLD
                os.waitpid(self._pid, 0)
        return self._how

    async def ended(self) -> Ended:
        """Wait until it has ended completely."""
        while (how := self.how()) is None:
            try:
                await current().wait_readable(self._guardian)
            except OSError:  # the system has no room left for watching a descriptor
                await sleep(_LOOK)
        return how

    async def end(self) -> Ended:
        """End it, and wait until it has ended completely or cannot be ended. This cannot be cancelled."""
        self._say("end")
        self._end_by = min(self._end_by, boottime() + self._task.stop_within)
        ended = Ended(by_itself=False, status=None, failure="its guardian hangs")

        async def wait() -> None:
            nonlocal ended
            for seconds in (self._task.stop_within + _LATE, _TELLING):
                with move_on_after(seconds):
                    ended = await self.ended()
                    return
                if descendants(self._pid):
                    return

        await shielded(INFINITY, wait)
        return ended

    def end_without_guardian(self) -> None:
        """End what is left of the command if its guardian is lost. This process must adopt orphans."""
        leave_signals_to_others()
        if self.how() is None:
            os.kill(self._pid, signal.SIGKILL)
        end_all(Descendants(), self._task, min(self._end_by, boottime() + self._task.stop_within))

    def _say(self, word: str) -> None:
        if self._how is None:
            # If the guardian does not take it, the time runs out.
            with contextlib.suppress(OSError):
                self._guardian.send(word.encode())


def _start_guardian(task: Task, until: float) -> tuple[int, socket.socket]:
    """Returns its process id, and a socket that leads to it."""
    ours, program = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    program.setblocking(False)
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    try:
        with program, warnings.catch_warnings():
            # Python warns of locks that other threads hold. The guardian takes none.
            warnings.simplefilter("ignore", DeprecationWarning)
            if pid := os.fork():
                return pid, ours
            be_guardian(task, until, program)
    except OSError:
        ours.close()
        raise
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
