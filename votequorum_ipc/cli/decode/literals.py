"""Parses string literals with escape sequences, as written by strace, gdb, C and Python."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from ...errors import MessageError
from .extracted import GDB_TRUNCATED, Pasted, RepeatBudget, declared_size, iter_lines, line_error
from .strace import OTHER, Sockets, Transfer, without_socket_details

_MIN_MESSAGE_SIZE: Final = 16
"""The size of a request header. We skip shorter strings, such as libqb's one-byte notifications."""

_WRAPPED_LINE_END: Final = re.compile(
    r"""
    # Inside an escape sequence, unless the next line starts a new call or literal.
    (\\(?:x[0-9a-f]{0,2})?) \r?\n [> \t]*+ (?!\w+\(["']|b?["']\\) (?=[^\s\\"']{0,99}[\\"'])
    # Before an escape sequence.
    | \r?\n [> \t]*+ (?=\\x)
    # Between two adjacent C strings.
    | "\r?\n [ \t]*+ "(?=\\)
    """,
    re.IGNORECASE | re.VERBOSE,
)
_JOINED: Final = "\0"
"""Marks where we joined two wrapped lines, so that we can still report the original line numbers."""

_ADDRESS_START: Final = re.compile(r'sun_path=@?(")')
_SYSCALL_DATA_START: Final = re.compile(
    r"""(?:\(\d[^"',]{0,500}, |resumed>|iov_base=)(["'])""", re.IGNORECASE
)
_LITERAL_START: Final = re.compile(r"""(?:\bb|(?:^[\s>]*|(?<=[="] ))(?=["']\\[x0-7]))(["'])""", re.IGNORECASE)

# The repetition is bounded because the regex engine allocates memory for each iteration.
_STRING_CHUNK: Final = {
    quote: re.compile(rf"(?:\\x[0-9a-f]{{2}}|\\[^x]|[^\\{quote}]){{1,4096}}", re.IGNORECASE)
    for quote in "\"'"
}

_GDB_STRING_START: Final = re.compile(r"""[\s>]*\$\d+ = (?=["'])""")
_GDB_REPEATS: Final = re.compile(r" <repeats (\d{1,10}) times>")

# What Python code has around the parts of a long byte string, including prompts and email quoting.
_NEXT_PART: Final = re.compile(r"""[\s>.+]*b["']""", re.IGNORECASE)
_BETWEEN_PARTS: Final = re.compile(r"[\s>.+\\]*(?:#|$)")
_EXPRESSION_END: Final = re.compile(r"[\s>.]*[,)\]}]")


class _Line(NamedTuple):
    text: str
    found: Pasted
    rest: str
    """The text after the last C or Python literal, or the whole line if it has none."""


class _AdjacentLiterals:
    """Byte strings on consecutive lines, which are either the parts of one string or separate messages."""

    def __init__(self) -> None:
        self._first_line = 0
        self._data = bytearray()
        self._separate: list[Pasted] = []

    def add(self, found: Pasted) -> None:
        if not self._data:
            self._first_line = found.line
        self._data += found.data
        if len(found.data) >= _MIN_MESSAGE_SIZE:
            self._separate.append(found)

    def finish(self, following_text: str) -> list[Pasted]:
        """Join the strings if they are inside brackets, as Python does, or if they add up to one message."""
        if len(self._data) < _MIN_MESSAGE_SIZE:
            return []
        if _EXPRESSION_END.match(following_text) or declared_size(self._data) == len(self._data):
            return [Pasted(self._first_line, bytes(self._data))]
        return self._separate


def parse_literals(text: str) -> Iterator[Pasted]:
    """Yield the bytes of the literals in each line, or in the lines that a Python byte string spans."""
    adjacent: _AdjacentLiterals | None = None
    for line in _parse_lines(text):
        if adjacent and not _NEXT_PART.match(line.text):
            yield from adjacent.finish(line.text)
            adjacent = None
        has_literal = line.rest != line.text
        may_continue = has_literal and _BETWEEN_PARTS.match(line.rest)
        if may_continue and not adjacent:
            adjacent = _AdjacentLiterals()
        if adjacent:
            adjacent.add(line.found)
            if not may_continue:
                yield from adjacent.finish(line.rest)
                adjacent = None
        elif len(line.found.data) >= _MIN_MESSAGE_SIZE:
            yield line.found
    if adjacent:
        yield from adjacent.finish("")


def _parse_lines(text: str) -> Iterator[_Line]:
    """Parse each line, except for blank lines and comments without literals."""
    budget = RepeatBudget()
    sockets = Sockets()
    number = 1
    for joined_line in iter_lines(_WRAPPED_LINE_END.sub(rf"\1{_JOINED}", text)):
        line = without_socket_details(joined_line.replace(_JOINED, ""))
        transfer = sockets.read(line, _socket_address(line, number))
        parsed = _parse_line(line, number, budget, transfer)
        is_blank = not parsed.found.data and _BETWEEN_PARTS.match(line)
        # Skip MSG_PEEK calls, because a later call reads the same data again.
        if not is_blank and "MSG_PEEK" not in line:
            yield parsed
        number += 1 + joined_line.count(_JOINED)


def _socket_address(line: str, number: int) -> bytes:
    # A truncated address doesn't damage any message.
    with contextlib.suppress(MessageError):
        address, _ = _concatenate(line, _ADDRESS_START, number)
        return address
    return b""


def _parse_line(line: str, number: int, budget: RepeatBudget, transfer: Transfer | None) -> _Line:
    if '"' not in line and "'" not in line:
        return _Line(line, Pasted(number, b""), line)
    gdb_value = _GDB_STRING_START.match(line)
    if gdb_value:
        data = _parse_gdb_string(line[gdb_value.end() :], number, budget)
        return _Line(line, Pasted(number, data), line)
    if transfer is not None:
        return _Line(line, _parse_transfer(line, number, transfer), line)
    data, end = _concatenate(line, _LITERAL_START, number)
    return _Line(line, Pasted(number, data), line[end:])


def _parse_transfer(line: str, number: int, transfer: Transfer) -> Pasted:
    data, _ = _concatenate(line, _SYSCALL_DATA_START, number)
    # Programs also talk to syslog and name services, and some print their output with writev().
    is_doubtful = transfer.service == OTHER or (transfer.service is None and transfer.syscall == "writev")
    if is_doubtful and declared_size(data) != len(data):
        data = b""
    return Pasted(number, data, transfer.syscall.startswith("recv"), transfer.service or None)


def _concatenate(line: str, start_pattern: re.Pattern[str], number: int) -> tuple[bytes, int]:
    """Concatenate all literals in a line. Return their bytes and the position after the last one.

    `start_pattern` matches up to and including the opening quote.
    """
    data = bytearray()
    position = 0
    while start := start_pattern.search(line, position):
        literal, position = _parse_literal(line, start.end() - 1, number)
        data += literal
    return bytes(data), position


def _parse_literal(line: str, start: int, number: int) -> tuple[bytes, int]:
    """Parse the literal whose opening quote is at `start`. Return its bytes and the position after it."""
    quote = line[start]
    end = start + 1
    while chunk := _STRING_CHUNK[quote].match(line, end):
        end = chunk.end()
    if line.startswith(quote, end):
        return _unescape(line[start + 1 : end]), end + 1
    if line.startswith("\\", start + 1):
        context = line[start + 1 : end + 4][-8:]
        raise line_error(number, f"unterminated or invalid string near {context}")
    return b"", end  # An apostrophe or quote in ordinary text.


def _unescape(text: str) -> bytes:
    return text.encode("latin-1", "replace").decode("unicode_escape", "replace").encode("latin-1", "replace")


def _parse_gdb_string(value: str, number: int, budget: RepeatBudget) -> bytes:
    r"""Parse gdb's notation for a char array: `"\002\000", '\000' <repeats 249 times>, "\001"`."""
    # In a UTF-8 locale, gdb prints the bytes of a printable character as that character.
    line = value.encode("utf-8", "replace").decode("latin-1")
    data = bytearray()
    position = 0
    while line.startswith(('"', "'"), position):
        literal, position = _parse_literal(line, position, number)
        repeats = _GDB_REPEATS.match(line, position)
        if repeats:
            literal = budget.repeat(literal, int(repeats[1]), number)
            position = repeats.end()
        data += literal
        if line.startswith("...", position):
            raise line_error(number, GDB_TRUNCATED)
        position += len(", ")
    if line.startswith("<incomplete sequence", position):
        raise line_error(number, "gdb can omit a character before an incomplete sequence; print with p/x")
    # gdb omits the last byte of the array if it is NUL.
    if declared_size(data) == len(data) + 1:
        data.append(0)
    return bytes(data)
