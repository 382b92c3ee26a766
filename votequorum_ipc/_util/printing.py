"""Text that may go anywhere: names without control characters, JSON for strict readers, times in UTC.

Names come from the configuration and from other processes, so they may hold anything.
"""

from __future__ import annotations

import json
import re
import time
from typing import Any, Final

_ESCAPE: Final = re.compile(r"\\\\|\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)")
"""In JSON text: a backslash, a character beyond 16 bits, and half of one, which is the group."""


def json_text(value: Any, **how: Any) -> str:
    """JSON that strict readers accept too.

    A name that is not UTF-8 has bytes that Python keeps as halves of surrogate pairs. They appear as text,
    as in `printable`. `how` is passed to `json.dumps`.
    """
    return _ESCAPE.sub(lambda found: "\\" * bool(found[1]) + found[0], json.dumps(value, **how))


def utc_now() -> str:
    """The current time for JSON output."""
    return utc_text(time.time())


def utc_text(at: float) -> str:
    """A time for JSON output, from seconds since the Epoch."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(at)) + f".{int(at % 1 * 1000):03}Z"


def printable(text: str) -> str:
    """`text` without control characters: names come from the configuration and from other processes."""
    if text.isprintable():
        return text
    return "".join(
        c if c.isprintable() else c.encode("unicode_escape", "surrogatepass").decode() for c in text
    )


def pluralize(number: int, thing: str) -> str:
    """Return a number with its noun: "1 node", "2 nodes"."""
    return f"{number} {thing}" if number == 1 else f"{number} {thing}s"
