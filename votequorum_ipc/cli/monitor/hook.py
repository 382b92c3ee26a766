"""`monitor --exec`: runs a command for each change.

Strategy: changes wait in a queue, and one command runs at a time. The command gets two separate things: the
change, which may be outdated by then, and the state, which corosync is asked for just before the command
starts. So a command that acts only on the state is right however long the queue was. When `monitor` ends, the
command runs a last time, with the state unknown.
"""

from __future__ import annotations

import collections
import os
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NoReturn

import trio

from ..._process.session import Outcome, SessionCommand
from ...node.explain import why
from ...node.notices import Gravity, Notice, notice
from ...types import QuorumView
from ..common import json_text, printable, utc_now
from .watching import state_now

KINDS: Final[Mapping[str, frozenset[str]]] = {
    "quorum": frozenset({"status", "quorum", "lost", "unknown", "stopped"}),
    "membership": frozenset({"membership"}),
    "device": frozenset({"qdevice"}),
    "link": frozenset({"link"}),
    "votes": frozenset({"votes", "expected_votes", "node_votes"}),
}
"""The values of `--on`, and the events that each stands for."""

QUEUE_LIMIT: Final = 1000
"""The most changes that wait for the command. If there are more, the oldest are dropped and counted."""

_STDERR: Final = 2
"""Where a command's output goes, since standard output has the changes."""

_HISTORY: Final = ("event", "quorate")
"""Keys of a change that do not become variables: a command would take such a `quorate` for the current
state."""


class Hook:
    def __init__(
        self, command: SessionCommand, on: frozenset[str], seconds: float, report: Callable[[Notice], None]
    ) -> None:
        """`on` has the events to run for; `seconds` limits each run; `report` takes a notice of its end."""
        self._command = command
        self._on = on
        self._seconds = seconds
        self._report = report
        self._queue: collections.deque[Notice] = collections.deque()
        self._offered = trio.Event()
        self._dropped = 0

    def offer(self, change: Notice) -> None:
        """Queue a run of the command for a change, if `on` has its event."""
        if change.event not in self._on:
            return
        self._queue.append(change)
        if len(self._queue) > QUEUE_LIMIT:
            self._drop()
        self._offered.set()

    async def run(self, now: Callable[[], Awaitable[QuorumView]]) -> NoReturn:
        """Run the command for each notice, until cancelled; that also ends a running command. `now` asks for
        the state."""
        while True:
            await self._offered.wait()
            self._offered = trio.Event()
            while self._queue:
                view = await now()
                # Only now: if this were cancelled, the notice would not be counted as dropped.
                await self._run(self._queue.popleft(), view)

    async def stop(self) -> None:
        """Tell the command that quorum is no longer followed. Call it after `run` was cancelled."""
        while self._queue:
            self._drop()
        self.offer(notice("stopped", "monitor has ended: quorum is no longer followed"))
        while self._queue:
            await self._run(self._queue.popleft(), None)

    def _drop(self) -> None:
        self._queue.popleft()
        self._dropped += 1

    async def _run(self, change: Notice, view: QuorumView | None) -> None:
        dropped, self._dropped = self._dropped, 0
        told = _told(change, view, dropped)
        variables = _variables(told)
        try:
            # Unlike a pipe, a file does not block if the command never reads it.
            with os.fdopen(os.memfd_create("votequorum-ipc-change"), "w+") as file:
                file.write(json_text(told) + "\n")
                file.seek(0)
                how = {"stdin": file.fileno(), "stdout": _STDERR}
                outcome = await self._command.run(self._seconds, variables, **how)
        except (OSError, ValueError) as error:
            outcome = Outcome(self._command.text, False, f"cannot be started: {error}")
        values = {"command": outcome.command, "for": change.event, "succeeded": outcome.succeeded}
        gravity = Gravity.NOTE if outcome.succeeded else Gravity.BAD
        text = f"{outcome.command}: {outcome.detail} (for {change.event})"
        self._report(notice("exec", text, gravity, **values, detail=outcome.detail))


def _told(change: Notice, view: QuorumView | None, dropped: int) -> dict[str, Any]:
    """Return what the command gets on its standard input."""
    status = view.status if view else None
    return {
        "time": utc_now(),
        "state": state_now(view).value,
        "reason": (why(view) if view else "monitor has ended") or None,
        "node_id": status.node_id if status else None,
        "members": [member.node_id for member in status.members] if status else None,
        "dropped": dropped,
        "text": change.text,
        "change": change.line(),
    }


def _variables(told: Mapping[str, Any]) -> dict[str, str]:
    """Return the same as environment variables, without objects."""
    change = told["change"]
    variables = {f"QUORUM_{key.upper()}": value for key, value in told.items() if key != "change"}
    variables["QUORUM_CHANGE"] = change["event"]
    if change["event"] != "status":
        variables |= {
            f"QUORUM_CHANGE_{key.upper()}": value for key, value in change.items() if key not in _HISTORY
        }
    return {name: _word(value) for name, value in variables.items() if not isinstance(value, dict)}


def _word(value: Any) -> str:
    """Return a value as text: empty for unknown, 1 or 0 for true or false, and blanks between items."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(int(value))
    if isinstance(value, list | tuple):
        return " ".join(map(_word, value))
    return printable(str(value))
