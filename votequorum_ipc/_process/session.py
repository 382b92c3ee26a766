"""A short command that runs again and again, as those of quorum devices and hooks."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from .._util.kernel import boottime
from ..ipc.backend import move_on_after
from .inherited import environment_for_commands
from .supervised import GuardedRun
from .supervisor import Task, how_it_ended

GRACE: Final = 0.5
"""Seconds from SIGTERM to SIGKILL."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """How one run of a command ended."""

    command: str
    succeeded: bool
    """It ended in time, with status 0."""
    detail: str
    """Such as "exit status 1"."""


class SessionCommand:
    """A command that runs at most once at a time. Raises `ValueError` for an empty or malformed text."""

    def __init__(self, text: str, *, shell: bool = False) -> None:
        """`text` is split into words as a shell does, or passed to /bin/sh if `shell`."""
        self.text = text
        self._argv: Sequence[str] = ["/bin/sh", "-c", text] if shell else shlex.split(text)
        if not self._argv or not text.strip():
            raise ValueError("an empty command")
        self._last: GuardedRun | None = None

    async def run(
        self,
        seconds: float,
        environment: Mapping[str, str],
        *,
        stdin: int = subprocess.DEVNULL,
        stdout: int = subprocess.DEVNULL,
    ) -> Outcome:
        """Run the command once, for at most `seconds`, with `environment` added to this process's own.

        When this returns, or is cancelled, the command and all that it has started have ended, unless
        something cannot be killed, because it hangs in a dead file system, say.
        """
        if self._last is not None and self._last.how() is None:
            return self._failed("the last run could not be killed and has not ended yet")
        variables = {**environment_for_commands(), **environment}
        task = Task(self._argv, variables, GRACE, stdin=stdin, stdout=stdout)
        run = self._last = GuardedRun(task, boottime() + seconds)
        try:
            with move_on_after(seconds) as scope:
                await run.ended()
        finally:
            ended = await run.end()
        if ended.not_started:
            return self._failed(f"cannot be started: {ended.not_started}")
        if ended.status is None or not ended.by_itself:
            in_vain = ended.failure and not scope.cancelled_caught
            return self._failed(ended.failure if in_vain else "late, so it was killed")
        return Outcome(self.text, ended.status == 0, how_it_ended(ended.status))

    def _failed(self, detail: str) -> Outcome:
        return Outcome(self.text, False, detail)
