"""Suggested fixes for common mistakes in a corosync.conf.

These functions only produce hints. They do not decide whether a file is valid.
"""

from __future__ import annotations

import codecs
import unicodedata
from typing import Final

_MAX_UNUSUAL_CHARACTERS: Final = 8
"""The maximum number of unusual characters that a hint will list.

Text that exceeds this limit is probably written in a non-Latin script, so we give no hint for it.
"""

# UTF-32 comes first, because the UTF-32-LE mark starts with the same bytes as the UTF-16-LE mark.
_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "UTF-32"),
    (codecs.BOM_UTF32_BE, "UTF-32"),
    (codecs.BOM_UTF16_LE, "UTF-16"),
    (codecs.BOM_UTF16_BE, "UTF-16"),
    (codecs.BOM_UTF8, "UTF-8"),
)


def encoding_hint(content: bytes) -> str:
    """Return a hint if the file has the wrong encoding or line endings. Otherwise, return an empty string."""
    for mark, encoding in _BYTE_ORDER_MARKS:
        if content.startswith(mark):
            return f"the file is {encoding} with a byte order mark; save it as UTF-8 without one"
    if b"\0" in content:
        return "the file contains NUL bytes, so it is probably UTF-16; save it as UTF-8"
    if b"\r" in content and b"\n" not in content:
        return "the file uses CR line endings; save it with Unix line endings"
    return ""


def line_hint(line: str) -> str:
    """Return a hint for a line with a syntax error."""
    if "{" in line:
        return "end the line after the '{' and move the rest to the next line"
    if line == "}":
        return "remove this '}', or add the line that opens the section"
    if "}" in line:
        return "put the '}' on its own line"
    if "=" in line:
        return f"use '{line.replace('=', ':', 1)}'"
    if line.startswith(("//", ";", "/*", "--")):
        return "comments must start with '#'"
    return _character_hint(line) or "expected 'key: value', or 'section {' with the brace on the same line"


def name_hint(name: str) -> str:
    """Return a hint for a key name that cmap rejects."""
    hint = _character_hint(name)
    if hint:
        return hint
    if "#" in name:
        return "put the comment on its own line, starting with '#'"
    if " " in name or "\t" in name:
        return "names must not contain whitespace; is a line break missing?"
    return "a key's full path must be 3 to 255 characters long and contain only letters, digits and '._-/:'"


def value_hint(value: str) -> str:
    """Return a hint if a value contains a common mistake. Otherwise, return an empty string."""
    if "#" in value:
        return f"put the comment on its own line; corosync reads '{value}' as the value"
    if "}" in value:
        return "put the '}' on its own line"
    if value.startswith(("'", '"')):
        return "remove the quotes; corosync treats them as part of the value"
    if value.endswith((";", ",")):
        return f"remove the '{value[-1]}'"
    return _character_hint(value)


def _character_hint(text: str) -> str:
    """Return a hint that names the invisible or look-alike characters in `text`, or "" if there are none."""
    unusual = []
    for character in dict.fromkeys(text):
        if not (" " <= character <= "~" or character == "\t"):
            unusual.append(f"the {_character_name(character)}")
    if not unusual or len(unusual) > _MAX_UNUSUAL_CHARACTERS:
        return ""
    return "remove " + " and ".join(unusual)


def _character_name(character: str) -> str:
    if "\udc80" <= character <= "\udcff":  # produced by the surrogateescape error handler
        return f"byte 0x{ord(character) - 0xDC00:02X}, which is not UTF-8"
    name = unicodedata.name(character, "character").lower()
    return f"{name} (U+{ord(character):04X})"
