"""Formatting helpers for terminal and JSON output.

Names come from the configuration and from other processes, so they must be treated as untrusted.
"""

from __future__ import annotations

import json
import re
import time
from typing import Any, Final

# We match escaped backslashes and valid surrogate pairs first. Otherwise, we could mistake half of a pair, or
# the text after an escaped backslash, for a lone surrogate.
_JSON_ESCAPE: Final = re.compile(
    r"""
    \\\\                                # escaped backslash
    | \\ud[89ab]..\\ud[c-f]..           # surrogate pair
    | (?P<lone_surrogate>\\ud[89a-f]..)
    """,
    re.VERBOSE,
)


def json_text(value: Any, **options: Any) -> str:
    """Serialize `value` to JSON that strict parsers accept.

    Python represents bytes that are not valid UTF-8 as lone surrogates, which many JSON parsers reject. We
    write such surrogates as literal backslash escapes instead, as `printable` does.

    Args:
        value: The value to serialize.
        **options: Passed to `json.dumps`.
    """
    return _JSON_ESCAPE.sub(_escape_lone_surrogate, json.dumps(value, **options))


def _escape_lone_surrogate(match: re.Match[str]) -> str:
    if match["lone_surrogate"]:
        return "\\" + match[0]
    return match[0]


def utc_now() -> str:
    """Return the current time in the format of `utc_text`."""
    return utc_text(time.time())


def utc_text(at: float) -> str:
    """Format a Unix timestamp as ISO 8601 in UTC, with millisecond precision."""
    seconds, microseconds = split_timestamp(at)
    date_and_time = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
    return f"{date_and_time}.{microseconds // 1000:03}Z"


def split_timestamp(at: float) -> tuple[int, int]:
    """Round a Unix timestamp to microseconds, and return the seconds and microseconds.

    Truncating would be wrong, because the nearest float to a time such as 1.001 may be slightly smaller.
    """
    return divmod(round(at * 1_000_000), 1_000_000)


def printable(text: str) -> str:
    """Return `text` with non-printable characters replaced by backslash escapes."""
    if text.isprintable():
        return text
    return "".join(map(_printable_character, text))


def _printable_character(character: str) -> str:
    if character.isprintable():
        return character
    return character.encode("unicode_escape", "surrogatepass").decode()


def pluralize(number: int, thing: str) -> str:
    """Return a number followed by a singular or plural noun: "1 node", "2 nodes"."""
    if number == 1:
        return f"{number} {thing}"
    return f"{number} {thing}s"
