"""Extracts bytes from pasted text: plain hex, hex dumps, C or Python literals, and gdb or strace output.

Unrelated text, such as shell prompts, is skipped. A line that looks like hex but contains a typo is an error,
because skipping it would make the remaining bytes decode as a different message.
"""

from __future__ import annotations

from .extracted import Pasted
from .hex_dumps import parse_dumps
from .literals import parse_literals


def pasted(text: str) -> list[Pasted]:
    """Parse the hex dumps or literals in `text`, and return the byte sequences that they represent.

    Raises:
        MessageError: If the text contains malformed hex, or expands to more than `MAX_BYTES`. The message
            includes the line number.
    """
    return list(parse_literals(text)) or parse_dumps(text)
