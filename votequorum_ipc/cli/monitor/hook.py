"""`monitor --exec`: run a command for each change.

Changes are queued, and one command runs at a time. A change may be out of date by the time its command runs,
so the command also receives the current state, which we query just before starting it. A command that acts
only on the current state will therefore behave correctly no matter how long the queue gets. When `monitor`
exits, the command runs once more with the state "unknown".
"""

from __future__ import annotations

import collections
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NoReturn

import trio

from ..._process.session import Outcome, SessionCommand
from ..._util.files import open_anonymous_file
from ...node._formatting.notices import Notice, Severity, notice
from ...node.explain import why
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
"""The events that each value of `--on` selects."""

QUEUE_LIMIT: Final = 1000
"""The maximum number of queued changes.

If the queue is full, we drop the oldest change. The next command is told how many changes were dropped.
"""

_STDERR_FD: Final = 2

_UNEXPORTED_KEYS: Final = ("event", "quorate")
"""The fields of a change record that don't get their own QUORUM_CHANGE_* environment variable.

`event` is already exported as QUORUM_CHANGE. We omit `quorate` because it may be out of date, and a command
could mistake it for the current state.
"""


class Hook:
    """A queue of changes, and the command that handles them.

    Args:
        command: The command to run.
        events: The events that trigger the command.
        timeout: The time limit for each run, in seconds.
        report: Called with a notice about the outcome of each run.
    """

    def __init__(
        self,
        command: SessionCommand,
        events: frozenset[str],
        timeout: float,
        report: Callable[[Notice], None],
    ) -> None:
        self._command = command
        self._events = events
        self._timeout = timeout
        self._report = report
        self._queue: collections.deque[Notice] = collections.deque()
        self._wakeup = trio.Event()
        self._dropped = 0

    def offer(self, change: Notice) -> None:
        """Queue a change, unless `--on` excludes its event."""
        if change.event not in self._events:
            return
        self._queue.append(change)
        if len(self._queue) > QUEUE_LIMIT:
            self._drop_oldest()
        self._wakeup.set()

    async def run(self, get_view: Callable[[], Awaitable[QuorumView]]) -> NoReturn:
        """Run the command for each queued change. If cancelled, terminate the running command.

        Args:
            get_view: A function that queries the current state.
        """
        while True:
            await self._wakeup.wait()
            self._wakeup = trio.Event()
            while self._queue:
                view = await get_view()
                # Don't dequeue the change until the query has finished. If we are cancelled during the query,
                # the change must still be in the queue so that `stop` counts it as dropped.
                await self._run_command(self._queue.popleft(), view)

    async def stop(self) -> None:
        """Drop any queued changes, and run the command for the "stopped" event.

        You must cancel `run` before calling this method.
        """
        while self._queue:
            self._drop_oldest()
        if self.runs_on_exit:
            await self.report_stopped()

    @property
    def runs_on_exit(self) -> bool:
        """Whether `--on` selects the "stopped" event."""
        return "stopped" in self._events

    async def report_stopped(self) -> None:
        """Run the command for the "stopped" event."""
        change = notice("stopped", "monitor has stopped: quorum changes will no longer be reported")
        await self._run_command(change, None)

    def _drop_oldest(self) -> None:
        self._queue.popleft()
        self._dropped += 1

    async def _run_command(self, change: Notice, view: QuorumView | None) -> None:
        payload = _payload(change, view, self._dropped)
        self._dropped = 0
        try:
            # We use a file, because writing to a pipe could block if the command never reads its stdin.
            with open_anonymous_file("votequorum-ipc-change") as stdin:
                stdin.write(json_text(payload).encode() + b"\n")
                stdin.seek(0)
                # The command's output goes to stderr, because stdout is reserved for reporting changes.
                outcome = await self._command.run(
                    self._timeout, _variables(payload), stdin=stdin.fileno(), stdout=_STDERR_FD
                )
        except (OSError, ValueError) as error:
            outcome = Outcome(self._command.text, False, f"cannot be started: {error}")

        values = {"command": outcome.command, "for": change.event, "succeeded": outcome.succeeded}
        severity = Severity.NOTE if outcome.succeeded else Severity.BAD
        text = f"{outcome.command}: {outcome.detail} (for {change.event})"
        self._report(notice("exec", text, severity, **values, detail=outcome.detail))


def _payload(change: Notice, view: QuorumView | None, dropped: int) -> dict[str, Any]:
    """Return the JSON object for the command's stdin. `view` is None when `monitor` is exiting."""
    reason = "monitor has stopped"
    node_id = None
    members = None
    if view is not None:
        reason = why(view)
        if view.status is not None:
            node_id = view.status.node_id
            members = [member.node_id for member in view.status.members]
    return {
        "time": utc_now(),
        "state": state_now(view).value,
        "reason": reason or None,
        "node_id": node_id,
        "members": members,
        "dropped": dropped,
        "text": change.text,
        "change": change.line(),
    }


def _variables(payload: Mapping[str, Any]) -> dict[str, str]:
    """Convert a payload to environment variables, omitting nested objects."""
    change = payload["change"]
    variables = {"QUORUM_CHANGE": _format_value(change["event"])}
    for key, value in payload.items():
        if not isinstance(value, dict):
            variables[f"QUORUM_{key.upper()}"] = _format_value(value)
    if change["event"] != "status":
        for key, value in change.items():
            if key not in _UNEXPORTED_KEYS and not isinstance(value, dict):
                variables[f"QUORUM_CHANGE_{key.upper()}"] = _format_value(value)
    return variables


def _format_value(value: Any) -> str:
    """Format a value for the shell: None is empty, a bool is 1 or 0, and a list is space-separated."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(int(value))
    if isinstance(value, list | tuple):
        return " ".join(map(_format_value, value))
    return printable(str(value))
