"""Parses string literals with escape sequences, as written by strace, gdb, C and Python."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Final

from ..errors import MessageError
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


def parse_literals(text: str) -> Iterator[Pasted]:
    """For each line that contains string literals, yield the bytes that those literals encode."""
    budget = RepeatBudget()
    sockets = Sockets()
    number = 1
    for joined_line in iter_lines(_WRAPPED_LINE_END.sub(rf"\1{_JOINED}", text)):
        line = without_socket_details(joined_line.replace(_JOINED, ""))
        transfer = sockets.read(line, _socket_address(line, number))
        if '"' in line or "'" in line:
            found = _parse_line(line, number, budget, transfer)
            # Skip MSG_PEEK calls, because a later call reads the same data again.
            if len(found.data) >= _MIN_MESSAGE_SIZE and "MSG_PEEK" not in line:
                yield found
        number += 1 + joined_line.count(_JOINED)


def _socket_address(line: str, number: int) -> bytes:
    # A truncated address doesn't damage any message.
    with contextlib.suppress(MessageError):
        return _concatenate(line, _ADDRESS_START, number)
    return b""


def _parse_line(line: str, number: int, budget: RepeatBudget, transfer: Transfer | None) -> Pasted:
    gdb_value = _GDB_STRING_START.match(line)
    if gdb_value:
        return Pasted(number, _parse_gdb_string(line, gdb_value.end(), number, budget))
    if transfer is not None:
        return _parse_transfer(line, number, transfer)
    return Pasted(number, _concatenate(line, _LITERAL_START, number))


def _parse_transfer(line: str, number: int, transfer: Transfer) -> Pasted:
    data = _concatenate(line, _SYSCALL_DATA_START, number)
    # Programs also talk to syslog and name services, and some print their output with writev().
    is_doubtful = transfer.service == OTHER or (transfer.service is None and transfer.syscall == "writev")
    if is_doubtful and declared_size(data) != len(data):
        data = b""
    return Pasted(number, data, transfer.syscall.startswith("recv"), transfer.service or None)


def _concatenate(line: str, start_pattern: re.Pattern[str], number: int) -> bytes:
    """Concatenate all literals in a line. `start_pattern` matches up to and including the opening quote."""
    data = bytearray()
    position = 0
    while start := start_pattern.search(line, position):
        literal, position = _parse_literal(line, start.end() - 1, number)
        data += literal
    return bytes(data)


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


def _parse_gdb_string(line: str, position: int, number: int, budget: RepeatBudget) -> bytes:
    r"""Parse gdb's notation for a char array: `"\002\000", '\000' <repeats 249 times>, "\001"`."""
    data = bytearray()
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
    # gdb omits the last byte of the array if it is NUL.
    if declared_size(data) == len(data) + 1:
        data.append(0)
    return bytes(data)
