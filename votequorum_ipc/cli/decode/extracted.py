"""The result type, limits and helpers shared by the hex dump and string literal parsers."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from typing import Final, NamedTuple

from ...errors import MessageError

MAX_BYTES: Final = 16 << 20
"""The maximum size of the input, in bytes. Data that we expand from repeat counts has the same limit."""

GDB_TRUNCATED: Final = "gdb truncated the output; run 'set print elements 0' and print the value again"

_SIZE_FIELD: Final = slice(8, 12)

_LINE: Final = re.compile(r"(?!\Z)([^\r\n]*)(?:\r\n?|\n|\Z)")


class Pasted(NamedTuple):
    """A contiguous sequence of bytes found in the text."""

    line: int
    """The line number where the bytes start."""
    data: bytes
    from_server: bool | None = None
    """Whether the server sent the bytes, or None if the text does not show the direction."""
    service: str | None = None
    """The service that sent or received the bytes, or None if the text does not show it."""


class RepeatBudget:
    """Expands repeat counts, and limits the total size so that a small input can't exhaust memory."""

    def __init__(self) -> None:
        self.remaining = MAX_BYTES

    def repeat(self, data: bytes, count: int, line: int) -> bytes:
        """Return `data * count`, or raise `MessageError` if that exceeds the budget."""
        self.remaining -= len(data) * count
        if self.remaining < 0:
            raise line_error(
                line, f"expanding the repeat counts would exceed the {MAX_BYTES >> 20} MiB limit"
            )
        return data * count


def iter_lines(text: str) -> Iterator[str]:
    """Yield the lines of `text` without building a list of them."""
    for match in _LINE.finditer(text):
        yield match[1]


def line_error(line: int, message: str) -> MessageError:
    return MessageError(message, field=f"line {line}")


def declared_size(message: bytes | bytearray) -> int:
    """Return the size in a message's header. This doesn't raise if the header is truncated."""
    return int.from_bytes(message[_SIZE_FIELD], sys.byteorder, signed=True)
