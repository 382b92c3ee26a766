"""The exceptions that this package's constructs raise.

Each one is both a `ConstructError`, as users of construct expect, and the corresponding `CsError`.
"""

from __future__ import annotations

import construct as c

from ..errors import InvalidParam, MessageError


def field_name(path: str) -> str:
    """Convert a construct path such as "(parsing) -> ring_id -> seq" to "ring_id.seq"."""
    for operation in ("(parsing) -> ", "(building) -> "):
        path = path.removeprefix(operation)
    return path.replace(" -> ", ".")


class ParseError(MessageError, c.ConstructError):  # type: ignore[misc]
    """A field could not be parsed."""

    def __init__(self, reason: str, path: str = "") -> None:
        super().__init__(reason, field=field_name(path))
        self.reason = reason
        self.path = path


class TruncatedError(ParseError, c.StreamError):  # type: ignore[misc]
    """The input is too short to hold the whole message."""


class BuildError(InvalidParam, c.ConstructError):  # type: ignore[misc]
    """A value does not fit its field."""

    def __init__(self, reason: str, path: str = "") -> None:
        super().__init__(f"{field_name(path)}: {reason}" if path else reason)
        self.reason = reason
        self.path = path


def reason_of(error: Exception) -> str:
    """Return the message of a parsing or building error, without the prefix that names the field."""
    if isinstance(error, ParseError | BuildError):
        return error.reason
    if isinstance(error, c.ConstructError):
        return str(error).removeprefix(f"Error in path {error.path}\n") or type(error).__name__
    return f"{type(error).__name__}: {error}"
