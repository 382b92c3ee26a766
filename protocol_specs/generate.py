"""Update the tables and hex dumps in the specification: `python -m protocol_specs.generate [--check]`.

This program replaces the text between pairs of markers such as

  <!-- layout: votequorum / getinfo response -->  ...  <!-- /layout -->

There are four kinds of markers:

  layout: SERVICE / MESSAGE          a table of the fields in a message or a shared-memory structure
  frame: SERVICE / MESSAGE / CASE    an annotated hex dump of a recorded frame
  messages: SERVICE                  a table that lists all the messages of a service
  errno                              a table of the error code that a C client reports for each errno

Offsets and types come from the `construct` definitions, and the dumps come from the recorded frames. The
"meaning" column is not generated: you edit it in the document, and this program preserves it. For a new
field, the program puts "?" in that column and reports an error until you replace it with a description.

With `--check`, the program reports outdated documents but does not change them.
"""

from __future__ import annotations

import errno
import re
import sys
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import construct as c

from votequorum_ipc._addresses import KNOWN_SERVICES
from votequorum_ipc.errors import CsErrorCode, error_from_errno
from votequorum_ipc.types import PROCESSOR_COUNT_MAX
from votequorum_ipc.wire import SERVICES, Kind, Layout, cfg, cpg
from votequorum_ipc.wire.fields import CharArray, padded
from votequorum_ipc.wire.header import REQUEST_HEADER, RESPONSE_HEADER
from votequorum_ipc.wire.parts import dump, parts

from .frames import REFUSAL, STRUCTURES, find

DIRECTORY: Final = Path(__file__).parent
DOCUMENTS: Final = ("libqb-ipc", *KNOWN_SERVICES)

_BLOCK: Final = re.compile(r"(<!-- (\w+)(?:: ([^\n]*?))? -->\n)(.*?)(<!-- /\2 -->)", re.DOTALL)
_ROW: Final = re.compile(r"^\|[^|]*\|[^|]*\| `([^`|]*)` \|(.*)\|$")
_NO_MEANING: Final = "?"
_LINE_LENGTH: Final = 140
_RECORDED_RELEASE: Final = (3, 1, 7)

_HEADERS: Final = {
    Kind.REQUEST: c.Struct(*REQUEST_HEADER),
    Kind.RESPONSE: c.Struct(*RESPONSE_HEADER),
    Kind.EVENT: c.Struct(*RESPONSE_HEADER),
}

_MEMBER: Final = c.Struct(*padded("nodeid" / c.Int32un), *padded("pid" / c.Int32un), c.Padding(8))
"""An entry of cpg's membership response, without its uninitialized `reason`."""

_PARTLY_USED: Final = {
    ("cpg", "membership response"): c.Struct(
        *cpg.MEMBERSHIP_RESPONSE.construct.subcons[:-1],
        "member_list" / c.Array(c.this.member_count, _MEMBER),
        c.Padding((PROCESSOR_COUNT_MAX - c.this.member_count) * cpg.ADDRESS.sizeof()),
    ),
    ("cfg", "ringstatusget response"): c.Struct(
        *cfg.RINGSTATUSGET_RESPONSE.construct.subcons[:-1],
        c.Check(c.this.interface_count == 1),
        "interface_name[0]" / CharArray(cfg.MAX_INTERFACES * cfg.INTERFACE_NAME_MAX_LEN),
        "interface_status[0]" / CharArray(cfg.MAX_INTERFACES * cfg.INTERFACE_STATUS_MAX_LEN),
    ),
}
"""Declarations that let a dump omit the unused entries of an array, which `wire` declares as plain bytes."""


class MarkerError(Exception):
    """A marker in the specification is invalid."""


# --- tables -----------------------------------------------------------------------------------------------


def _layout_table(subject: str, old: str) -> Iterator[str]:
    """Yield a table of a message's fields. The descriptions are copied from the previous table, `old`."""
    service, message = _parts(subject, 2)
    meanings = {}
    for line in old.splitlines():
        if found := _ROW.match(line):
            meanings[found[1]] = found[2].strip()
    declaration, summary, header = _layout_details(service, message)
    yield from summary
    yield "| offset | type | field | meaning |"
    yield "|---|---|---|---|"
    start = 0
    if header is not None:
        start = int(_HEADERS[header].sizeof())
        yield f"| 0 | {start} bytes | | {_header_text(service, message, declaration)} |"
    for part in parts(declaration):
        if part.start < start:
            continue
        if part.name:
            meaning = meanings.get(part.name) or _NO_MEANING
            yield f"| {part.offset} | {part.type} | `{part.name}` | {meaning} |"
        else:
            yield f"| {part.offset} | {part.size} bytes | | padding |"


def size_formula(declaration: c.Struct) -> str:
    """Return the size of a message as a formula, such as "48 + 4 * view_list_entries"."""
    *_, end = parts(c.Struct(*declaration.subcons, "end" / c.Pass))
    return end.offset


def _layout_details(service: str, message: str) -> tuple[c.Struct, list[str], Kind | None]:
    if message in STRUCTURES:
        return (
            STRUCTURES[message],
            [f"The structure is {size_formula(STRUCTURES[message])} bytes long.", ""],
            None,
        )
    layout = _layout(service, message)
    since = f" Added in corosync {layout.since}." if layout.since else ""
    size = size_formula(layout.construct)
    return (
        layout.construct,
        [f"`struct {layout.c_name}`, id {layout.id}, {size} bytes.{since}", ""],
        layout.kind,
    )


def _header_text(service: str, message: str, declaration: c.Struct) -> str:
    layout = _layout(service, message)
    kind = "request" if layout.kind is Kind.REQUEST else "response"
    return f"{kind} header: `id` {layout.id}, `size` {size_formula(declaration)}"


def _messages_table(service: str, old: str) -> Iterator[str]:
    """Yield a table that lists all the messages of a service."""
    yield "| id | kind | message | bytes | since |"
    yield "|---|---|---|---|---|"
    for layout in SERVICES[service]:
        size = size_formula(layout.construct)
        anchor = str(layout).replace(" ", "-").lower()
        since = layout.since or "always"
        yield f"| {layout.id} | {layout.kind.value} | [{layout.name}](#{anchor}) | {size} | {since} |"


def _errno_table(subject: str, old: str) -> Iterator[str]:
    """Yield the table that maps each errno to a `cs_error_t`."""
    yield "| errno | cs_error_t |"
    yield "|---|---|"
    by_code: dict[CsErrorCode, list[str]] = {}
    # errno.errorcode is unsuitable: if two names share a number, its choice depends on the Python version.
    for name in sorted(name for name in dir(errno) if name.startswith("E")):
        by_code.setdefault(error_from_errno(getattr(errno, name)).code, []).append(name)
    del by_code[CsErrorCode.LIBRARY]
    for code, names in sorted(by_code.items()):
        yield f"| {', '.join(names)} | {code.value} `CS_ERR_{code.name}` |"
    yield f"| anything else | {CsErrorCode.LIBRARY.value} `CS_ERR_LIBRARY` |"


# --- dumps ------------------------------------------------------------------------------------------------


def _frame_dump(subject: str, old: str) -> Iterator[str]:
    """Yield the annotated dump of a recorded frame."""
    service, message, case = _parts(subject, 3)
    frame = find(service, message, case)
    caption = f"{frame.context} Recorded with {frame.client}."
    yield from textwrap.wrap(caption, _LINE_LENGTH, break_on_hyphens=False)
    yield ""
    yield "```text"
    yield from dump(_declaration(service, message), frame.data)
    yield "```"


def _declaration(service: str, message: str) -> c.Struct:
    if message == REFUSAL:
        return _HEADERS[Kind.RESPONSE]
    if (service, message) in _PARTLY_USED:
        return _PARTLY_USED[service, message]
    return STRUCTURES.get(message) or _layout(service, message).construct


# --- documents --------------------------------------------------------------------------------------------

_WRITERS: Final[dict[str, Callable[[str, str], Iterator[str]]]] = {
    "layout": _layout_table,
    "frame": _frame_dump,
    "messages": _messages_table,
    "errno": _errno_table,
}


def _layout(service: str, message: str) -> Layout:
    for layout in SERVICES.get(service, ()):
        if str(layout) == message:
            return layout
    raise MarkerError(f"unknown message {service} / {message}")


def _parts(subject: str, count: int) -> list[str]:
    parts = subject.split(" / ")
    if len(parts) != count:
        raise MarkerError(f"{subject!r} must have {count} parts")
    return parts


def regenerate(text: str) -> str:
    """Return a document with all generated blocks updated.

    Raises:
        MarkerError: If a marker is invalid.
        KeyError: If a marker names an unknown frame.
    """

    def block(found: re.Match[str]) -> str:
        begin, kind, subject, old, end = found.groups()
        if kind not in _WRITERS:
            raise MarkerError(f"unknown kind of block {kind!r}")
        if f"<!-- {kind}" in old:
            raise MarkerError(f"{begin.strip()} is not closed; add <!-- /{kind} --> on the next line")
        return "\n".join([begin.rstrip("\n"), "", *_WRITERS[kind](subject or "", old), "", end])

    return _BLOCK.sub(block, text)


def can_be_recorded(layout: Layout) -> bool:
    """Return whether the release of corosync that the frames are recorded with has this message."""
    if not layout.since:
        return True
    release = tuple(int(number) for number in layout.since.split("."))
    return release <= _RECORDED_RELEASE


def missing() -> list[str]:
    """Return an error message for each table or hex dump that is missing from the specification."""
    text = "\n".join(path(name).read_text() for name in DOCUMENTS)
    markers = "".join(block[1] for block in _BLOCK.finditer(text))
    problems = []
    for service, layouts in SERVICES.items():
        document = "libqb-ipc" if service == "setup" else service
        for layout in layouts:
            subject = f"{service} / {layout}"
            if f"<!-- layout: {subject} " not in markers:
                problems.append(
                    f"protocol_specs/{document}.md: the {layout} has no table of fields. Add these lines:\n"
                    f"<!-- layout: {subject} -->\n"
                    "<!-- /layout -->"
                )
            if can_be_recorded(layout) and f"<!-- frame: {subject} " not in markers:
                problems.append(
                    f"protocol_specs/{document}.md: the {layout} has no example. Record one, and add these "
                    "lines, where CASE is the name of its step in protocol_specs/scenarios.py:\n"
                    f"<!-- frame: {subject} / CASE -->\n"
                    "<!-- /frame -->"
                )
    return problems


def undescribed_fields(text: str) -> list[str]:
    """Return an error message for each field that still has "?" in its "meaning" column."""
    problems = []
    for _, _, subject, table, _ in _BLOCK.findall(text):
        for line in table.splitlines():
            row = _ROW.match(line)
            if row and row[2].strip() == _NO_MEANING:
                problems.append(f"{subject}: the field `{row[1]}` has no description")
    return problems


def path(name: str) -> Path:
    """Return the path of a document."""
    return DIRECTORY / f"{name}.md"


def main(arguments: list[str]) -> None:
    """Regenerate the documents. With `--check`, only verify that they are up to date."""
    problems = missing()
    for name in DOCUMENTS:
        text = path(name).read_text()
        try:
            new = regenerate(text)
        except (MarkerError, KeyError) as problem:
            problems.append(f"{name}.md: {problem}")
            continue
        problems += [f"{name}.md: {field}" for field in undescribed_fields(new)]
        if new != text and "--check" in arguments:
            problems.append(f"{name}.md is out of date; run `python -m protocol_specs.generate`")
        elif new != text:
            path(name).write_text(new)
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main(sys.argv[1:])
