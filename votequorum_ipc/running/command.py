"""A command as work for `run_permitted`: each run of it is in the care of a guardian."""

from __future__ import annotations

import signal
from typing import Final, NoReturn

import trio

from .._process.descendants import check_proc
from .._process.supervised import GuardedRun
from .._process.supervisor import Ended, Task
from .._util.kernel import adopt_orphans
from ..retry import Backoff
from .runner import Overtaken, StillRuns

_FIRST_PAUSE: Final = 1.0
_LONGEST_PAUSE: Final = 60.0
"""Seconds until the next attempt, while this machine cannot start a process."""


class CommandEnded(Exception):
    """The command has ended by itself, and nothing of it is left. The message is for people."""

    def __init__(self, how: Ended, status: int) -> None:
        text = f"has ended with exit status {status}"
        if how.not_started:
            text = f"cannot be started: {how.not_started}"
        if how.left_behind:
            text += f"; {how.left_behind} more of its processes were ended too: run it in the foreground"
        super().__init__(text)
        self.status = status


class GuardedCommand:
    """A command that runs at most once at a time, and ends in time even if this process dies or hangs."""

    def __init__(self, task: Task) -> None:
        """Raises `OSError` if /proc would not show what has to be ended."""
        check_proc()
        adopt_orphans()  # those of a guardian that is killed
        self.status: int | None = None
        """The exit code of the last run; None if there was none or it has not ended."""
        self._task = task
        self._until = 0.0
        self._run: GuardedRun | None = None
        self._backoff = Backoff(_FIRST_PAUSE, _LONGEST_PAUSE)

    @property
    def running(self) -> bool:
        """Whether the command was started and something of it may be left."""
        return self._run is not None

    def may_run_until(self, when: float) -> None:
        self._until = when
        if self._run is not None:
            self._run.may_run_until(when)

    def forward(self, number: signal.Signals) -> None:
        """Send a signal to the command, if it runs."""
        if self._run is not None:
            self._run.forward(number)

    async def run(self) -> NoReturn:
        """Run the command once. When this is cancelled, the command has ended completely.

        Raises `CommandEnded` when it has ended by itself, `StillRuns` when something may be left of it, and
        `Overtaken` when its time has run out or this machine could not start it.
        """
        self.status = None
        run = self._run = GuardedRun(self._task, self._until)
        try:
            how = await run.ended()
        except trio.Cancelled:
            self._take(await run.end())
            raise
        self._take(how)
        if how.not_started:
            pause = self._backoff.pause()
            self._task.say(f"cannot be started: {how.not_started}; the next attempt is in {pause:.0f} s")
            await trio.sleep(pause)
            raise Overtaken
        self._backoff = Backoff(_FIRST_PAUSE, _LONGEST_PAUSE)
        raise Overtaken("no renewal in time")

    def _take(self, how: Ended) -> None:
        """Take note of the end of a run. Raises `CommandEnded` and `StillRuns`."""
        if how.status is not None or not how.failure:  # otherwise its guardian is lost: see `close`
            self._run = None
        if how.failure:
            raise StillRuns(how.failure) from None
        status = how.status or 0
        self.status = status if status >= 0 else 128 - status  # as in a shell
        if how.by_itself:
            raise CommandEnded(how, self.status) from None

    def close(self) -> None:
        """End what is left of the command and of its guardian."""
        if self._run is not None:
            self._run.end_without_guardian()
