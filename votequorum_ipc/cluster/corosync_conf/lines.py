"""The line-level syntax of corosync.conf.

corosync classifies each line by trying these rules in order:

1. If the line contains `{`, it opens a section.
2. If the line contains `:`, it sets a key.
3. If the line contains `}`, it closes the current section.

As a result, `name: a {` opens a section. There are no trailing comments, so a `#` after a value is part of
the value.

This follows `parse_section` in exec/coroparse.c of corosync 3.1.7.
"""

from __future__ import annotations

import io
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from ..config import ConfigurationError
from .hints import line_hint
from .releases import FLAT_SECTIONS, NO_BREAK_SPACE, REFERENCE, Release

_MAX_LINE_LENGTH: Final = 511
"""Maximum length of a line, including the newline. corosync calls `fgets` with a 512-byte buffer."""

_MAX_KEY_LENGTH: Final = 255
"""The maximum length of a key's full path, in bytes (ICMAP_KEYNAME_MAXLEN)."""

_WHITESPACE: Final = " \t"
_SURROUNDING_SPACE: Final = re.compile(rb"\A[ \t\xa0]+|[ \t\xa0]+\Z")


class Opening(NamedTuple):
    """A `section {` line. `section` is the full path, such as "nodelist.node"."""

    line: int
    section: str


class Closing(NamedTuple):
    """A `}` line that closes `section`."""

    line: int
    section: str


class Setting(NamedTuple):
    """A `key: value` line. `section` is "" at the top level."""

    line: int
    section: str
    key: str
    value: str

    @property
    def path(self) -> str:
        """The full path of the key. For most keys, this is also the name in cmap."""
        return _join(self.section, self.key)


def read_lines(content: bytes, release: Release = REFERENCE) -> Iterator[Opening | Closing | Setting]:
    """Parse a file, skipping blank lines and comments. Raises `ConfigurationError` on a syntax error."""
    sections = [""]
    number = 0
    for number, raw in enumerate(_split_lines(content), 1):
        line = _decode(raw, release).strip(_WHITESPACE)
        if not line or line.startswith("#"):
            continue
        try:
            event = _parse_line(number, line, sections[-1])
        except ValueError as error:
            raise ConfigurationError(str(error), line=number, remedy=line_hint(line)) from None
        if isinstance(event, Opening):
            sections.append(event.section)
        elif isinstance(event, Closing):
            sections.pop()
        elif not event.key and release >= FLAT_SECTIONS:
            raise ConfigurationError(
                "Key name can't be empty", line=number, remedy="put a name before the ':'"
            )
        yield event
    if len(sections) > 1:
        remedy = f"close the {sections[-1]} section with a '}}' on its own line"
        raise ConfigurationError("Missing closing brace", line=number, remedy=remedy)


def _split_lines(content: bytes) -> Iterator[bytes]:
    """Split a file into lines the way `fgets` does. As in C, anything after a NUL in a line is ignored."""
    stream = io.BytesIO(content)
    number = 0
    while chunk := stream.readline(_MAX_LINE_LENGTH):
        number += 1
        at_eof = len(chunk) < _MAX_LINE_LENGTH and not chunk.endswith(b"\n")
        line = chunk.partition(b"\0")[0]
        if line and not line.endswith(b"\n") and not at_eof:
            remedy = f"lines must not exceed {_MAX_LINE_LENGTH - 1} bytes"
            raise ConfigurationError("Line too long", line=number, remedy=remedy)
        yield line.removesuffix(b"\n").removesuffix(b"\r")


def _decode(raw: bytes, release: Release) -> str:
    if release >= NO_BREAK_SPACE:
        # Inside a value, this byte is kept. It is also part of many UTF-8 characters.
        name, colon, value = raw.partition(b":")
        raw = name.replace(b"\xa0", b" ") + colon + _SURROUNDING_SPACE.sub(b" ", value)
    return raw.decode(errors="surrogateescape")


def _parse_line(number: int, line: str, section: str) -> Opening | Closing | Setting:
    """Parse one line within `section`.

    If the line is invalid, we raise `ValueError`. The error messages are corosync's own, word for word.
    """
    name, brace, rest = line.partition("{")
    if brace:
        name = _strip_name(name)
        if not name:
            raise ValueError("Missing section name before opening bracket '{'")
        if rest.strip(_WHITESPACE):
            raise ValueError("Extra characters after opening bracket '{'")
        _check_length(section, name, "Start of section makes total cmap path too long")
        return Opening(number, _join(section, name))
    key, colon, value = line.partition(":")
    if colon:
        if not key and value.startswith(tuple(_WHITESPACE)):
            key = ":"  # corosync cuts the line just before the value, and only strips trailing colons.
        key = _strip_name(key)
        _check_length(section, key, "New key makes total cmap path too long")
        return Setting(number, section, key, value.strip(_WHITESPACE))
    if "}" not in line:
        raise ValueError("Line is not opening or closing section or key value")
    if line != "}":
        raise ValueError("Extra characters before or after closing bracket '}'")
    if not section:
        raise ValueError("Unexpected closing brace")
    return Closing(number, section)


def _strip_name(name: str) -> str:
    """Strip whitespace and any trailing colons or braces. A leading colon is kept, as it is in corosync."""
    name = name.lstrip(_WHITESPACE)
    return name[:1] + name[1:].rstrip(_WHITESPACE + ":{")


def _check_length(section: str, name: str, reason: str) -> None:
    if len(f"{section}.{name}".encode(errors="surrogateescape")) >= _MAX_KEY_LENGTH:
        raise ValueError(reason)


def _join(section: str, name: str) -> str:
    if not section:
        return name
    return f"{section}.{name}"
