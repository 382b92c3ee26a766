"""The output formats of `trace`: text lines, JSON lines and a summary table."""

from __future__ import annotations

import abc
import collections
import time
from typing import Any, Final

import click

from ..._describe import changes, describe, describe_opaque
from ..._util.printing import split_timestamp
from ...errors import MessageError
from ...trace.messages import Client, Program, Seen, SeenCall, SeenEvent, Trouble, message_name
from ...wire import Layout
from ..common import json_text, printable, utc_text

_REPEAT_INTERVAL: Final = 10.0
"""How often to print the counts of repeated messages, in seconds."""

_SLOW_CALL_SECONDS: Final = 0.1

_BULK_EVENTS: Final = {"deliver_callback", "partial_deliver_callback"}
"""The events that deliver cpg messages.

There can be thousands of these events, so we collapse them into a count, as we do for repeated calls.
"""

_MAX_PROGRAMS: Final = 1000
"""Maximum number of programs to remember. If a forgotten program reappears, we print its command again."""

_MARK_CALL: Final = " "
_MARK_ERROR: Final = "!"
_MARK_EVENT: Final = "<"
_MARK_PROGRAM: Final = "+"
_COLORS: Final = {_MARK_ERROR: "red", _MARK_EVENT: "cyan", _MARK_PROGRAM: "blue"}


class Report(abc.ABC):
    @abc.abstractmethod
    def show(self, seen: Seen) -> None:
        """Handle one record."""

    def tick(self, now: float) -> None:  # noqa: B027 - optional
        """Advance the clock. When replaying, `now` is the recorded time."""

    def finish(self) -> None:  # noqa: B027 - optional
        """Print any remaining output."""


class TraceLines(Report):
    """Prints one line per record, but collapses repetitions.

    We print a routine message the first time a client sends it. After that we only count it, and print
    the counts every ten seconds. Calls that modify state, fail or are slow are always printed.
    """

    def __init__(self) -> None:
        self._announced: collections.OrderedDict[Program, None] = collections.OrderedDict()
        self._repeats: dict[tuple[Client, str], int] = {}
        self._now = 0.0
        self._last_flush = 0.0

    def show(self, seen: Seen) -> None:
        client = seen.client
        if isinstance(seen, Trouble):
            prefix = f"{client.service}: " if client.service else ""
            self._print(seen.at, client, _MARK_ERROR, prefix + seen.text)
            return
        if client.is_opaque:
            self._show_opaque(seen)
            return
        key = (client, seen.name)
        if key in self._repeats and _is_routine(seen):
            self._repeats[key] += 1
            return
        self._repeats.setdefault(key, 0)
        if isinstance(seen, SeenEvent):
            self._print(seen.at, client, _MARK_EVENT, f"{client.service}.{_describe(seen.layout, seen.data)}")
        else:
            mark = _MARK_ERROR if seen.error else _MARK_CALL
            self._print(seen.at, client, mark, f"{client.service}.{_describe_call(seen)}")

    def _show_opaque(self, seen: SeenCall | SeenEvent) -> None:
        """Print a message without collapsing repetitions, because we can't tell which are routine."""
        mark = _MARK_EVENT if isinstance(seen, SeenEvent) else _MARK_CALL
        text = f"{seen.client.service}.{seen.name}: {describe_opaque(_opaque_data(seen))}"
        self._print(seen.at, seen.client, mark, text)

    def tick(self, now: float) -> None:
        self._now = now
        if now - self._last_flush >= _REPEAT_INTERVAL:
            self._flush_repeats()

    def finish(self) -> None:
        self._flush_repeats()

    def _flush_repeats(self) -> None:
        self._last_flush = self._now
        for (client, name), count in self._repeats.items():
            if count:
                self._print(self._now, client, _MARK_CALL, f"{client.service}.{name}: {count} more")
        self._repeats.clear()

    def _print(self, at: float, client: Client, mark: str, text: str) -> None:
        if client.program not in self._announced:
            self._announce(at, client.program)
        _print_line(at, client.program, mark, text)

    def _announce(self, at: float, program: Program) -> None:
        self._announced[program] = None
        if len(self._announced) > _MAX_PROGRAMS:
            self._announced.popitem(last=False)
        if not program.command:
            return
        text = program.command
        if program.origin:
            text += f"   (from {program.origin})"
        _print_line(at, program, _MARK_PROGRAM, text)


def _print_line(at: float, program: Program, mark: str, text: str) -> None:
    timestamp = "earlier"
    if at:
        seconds, microseconds = split_timestamp(at)
        timestamp = f"{time.strftime('%H:%M:%S', time.localtime(seconds))}.{microseconds // 1000:03}"
    click.secho(printable(f"{timestamp:12} {program!s:26} {mark} {text}"), fg=_COLORS.get(mark))


def _opaque_data(seen: SeenCall | SeenEvent) -> bytes:
    if isinstance(seen, SeenEvent):
        return seen.data
    return seen.request or seen.answer


def _is_routine(seen: SeenCall | SeenEvent) -> bool:
    if isinstance(seen, SeenEvent):
        return seen.name in _BULK_EVENTS
    if seen.error or seen.seconds > _SLOW_CALL_SECONDS:
        return False
    layout = seen.layout
    return layout is None or not changes(layout)


def _describe_call(call: SeenCall) -> str:
    request = f"{call.name}(not in this file)"
    if call.request:
        request = _describe(call.layout, call.request)

    if call.error:
        result = call.error
    elif call.answer:
        result = _describe(call.answer_layout, call.answer)
    elif call.answer_omitted:
        result = "(not in this file)"
    else:
        result = "sent"  # a one-way request
    if call.seconds > _SLOW_CALL_SECONDS:
        result += f", after {call.seconds:.1f} s"
    return f"{request} = {result}"


def _describe(layout: Layout | None, message: bytes) -> str:
    if layout is None:
        return message_name(layout)
    return describe(layout, message)


class TraceObjects(Report):
    """Prints one JSON object per record."""

    def show(self, seen: Seen) -> None:
        program = seen.client.program
        values: dict[str, Any] = {
            "time": utc_text(seen.at) if seen.at else None,
            "program": program.name,
            "pid": program.pid,
            "command": program.command,
            "origin": program.origin,
            "service": seen.client.service or None,
        }
        if isinstance(seen, Trouble):
            values["trouble"] = seen.text
        elif seen.client.is_opaque:
            values["message"] = seen.name
            values["data"] = _opaque_data(seen)
        elif isinstance(seen, SeenEvent):
            values["event"] = seen.name
            values["fields"] = _fields(seen.layout, seen.data)
        else:
            values["call"] = seen.name
            values["request"] = _fields(seen.layout, seen.request)
            values["error"] = seen.error or None
            values["answer"] = _fields(seen.answer_layout, seen.answer)
            values["seconds"] = round(seen.seconds, 3)
        click.echo(json_text(values, default=bytes.hex))


def _fields(layout: Layout | None, message: bytes) -> dict[str, Any] | None:
    """Return the fields of a message, or None if it is missing, unknown or malformed."""
    if layout is None:
        return None
    try:
        return dict(layout.decode(message)._asdict())
    except MessageError:
        return None


class TraceSummary(Report):
    """Prints a table of message and error counts per program when the trace finishes."""

    def __init__(self) -> None:
        self._counts: collections.Counter[tuple[str, str]] = collections.Counter()
        self._errors: collections.Counter[tuple[str, str]] = collections.Counter()

    def show(self, seen: Seen) -> None:
        message = "trouble" if isinstance(seen, Trouble) else seen.name
        if seen.client.service:
            message = f"{seen.client.service}.{message}"
        key = (seen.client.program.name, message)
        self._counts[key] += 1
        if isinstance(seen, SeenCall) and seen.error:
            self._errors[key] += 1

    def finish(self) -> None:
        click.echo(f"{'Count':>8} {'Errors':>7}  {'Program':24} Message")
        for key, count in self._counts.most_common():
            program, message = key
            click.echo(f"{count:8} {self._errors[key]:7}  {printable(program):24} {printable(message)}")
