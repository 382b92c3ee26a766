"""Find the places in a message where a single mutation can be applied.

`wire.parts.pieces` locates each field in the encoded message, and the field's type determines the mutation.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

import construct as c

from ..wire import Layout
from ..wire.fields import CharArray, CountOf, unnamed
from ..wire.header_names import HeaderNames
from ..wire.parts import Piece, pieces
from .constructs import count_field_names, is_prefixed_array
from .tails import string_tails

_FLOAT_CODES: Final = "efd"
_STRINGS: Final = (CharArray, c.StringEncoded)
_NUMBER_WRAPPERS: Final = (c.Adapter, c.Const, c.Default, c.Rebuild, CountOf)


class Lie(enum.Enum):
    """The kind of mutation that was applied to an `AlmostValid` message."""

    FIELD = "field"
    """A numeric field is set to a different value, which may or may not be valid."""
    SIZE = "size"
    """The header's `size` differs from the length of the message."""
    LENGTH = "length"
    """The message is truncated or extended, and `size` matches the new length."""
    COUNT = "count"
    """A count field doesn't match the number of items that follow."""
    ID = "id"
    """The header's `id` is replaced."""
    TERMINATOR = "terminator"
    """A string has no NUL terminator, or its length field is larger than its buffer."""
    PADDING = "padding"
    """Padding, or the unused end of a string's buffer, contains nonzero bytes.

    This does not change the meaning of the message.
    """

    __repr__ = enum.Enum.__str__


class Site(NamedTuple):
    """A range of bytes that can be mutated: `data[start : start + size]`."""

    name: str
    """The name of the field, such as "ring_id.seq". Padding is named after the field that precedes it."""
    kind: Lie
    start: int
    size: int
    format: str = ""
    """The `struct` format string if these bytes hold an integer, or "" if they don't."""
    is_abridged: bool = False
    """Whether the site is in or just after an abridged list, so that it stands for other sites."""
    is_tail: bool = False
    """Whether this is the unused end of a string's buffer. Its new value is repeated to fill the site."""
    capacity: int = 0
    """If this is the length field of a `MarName`, the size of the name's buffer."""

    def pack(self, value: int | bytes) -> bytes:
        """Encode a new value for this site."""
        if isinstance(value, bytes):
            return (value * self.size)[: self.size] if self.is_tail else value
        return struct.pack(self.format, value)


def mutation_sites(layout: Layout, data: bytes, *, abridged: bool = False) -> Iterator[Site]:
    """Yield the mutation sites of a valid message in order, followed by its `tail_sites`.

    The message is parsed lazily, so finding a site in front of a long list is cheap. `abridged` skips
    the tails, and repeated items as in `pieces`, but every kind of site still appears.
    """
    counts = count_field_names(layout.construct)
    previous = None
    for piece in pieces(layout.construct, data, abridged=abridged):
        if piece.name:
            for site in _sites_of(piece, layout._header, is_count=piece.name.rpartition(".")[2] in counts):
                yield site._replace(is_abridged=True) if piece.is_abridged else site
        elif previous and previous.name and piece.size and isinstance(piece.field, c.Padded):
            # Padding is named after the previous field.
            yield Site(previous.name, Lie.PADDING, piece.start, piece.size, is_abridged=previous.is_abridged)
        previous = piece
    if not abridged:
        yield from tail_sites(layout, data)


def tail_sites(layout: Layout, data: bytes) -> Iterator[Site]:
    """Yield a site for the unused end of each string's buffer."""
    for tail in string_tails(layout.construct, data):
        # With `Lie.PADDING`, the string's own name means the padding after the buffer.
        yield Site(f"{tail.string}.tail", Lie.PADDING, tail.start, tail.end - tail.start, is_tail=True)


def _sites_of(piece: Piece, header: HeaderNames, *, is_count: bool) -> Iterator[Site]:
    field = piece.field
    if piece.capacity:
        yield Site(piece.name, Lie.TERMINATOR, piece.start, piece.size, field.fmtstr, capacity=piece.capacity)
    elif prefix := _length_prefix(field):
        yield Site(piece.name, Lie.COUNT, piece.start, prefix.length, prefix.fmtstr)
    elif isinstance(field, _STRINGS):
        if piece.size:
            yield Site(piece.name, Lie.TERMINATOR, piece.start, piece.size)
    elif number := _underlying_number(field):
        if piece.name == header.id:
            kind = Lie.ID
        elif piece.name == header.size:
            kind = Lie.SIZE
        elif is_count or isinstance(field, CountOf):
            kind = Lie.COUNT
        else:
            kind = Lie.FIELD
        integer_format = "" if number.fmtstr[-1] in _FLOAT_CODES else number.fmtstr
        yield Site(piece.name, kind, piece.start, piece.size, integer_format)
    elif isinstance(field, c.BytesInteger):
        yield Site(piece.name, Lie.FIELD, piece.start, piece.size)


def _underlying_number(field: c.Construct) -> c.FormatField | None:
    """Return the numeric type behind a field such as an enum, flag or count, or None if it isn't numeric."""
    while isinstance(field, _NUMBER_WRAPPERS):
        field = unnamed(field.subcon)
    if field is c.Flag:
        return c.Int8ub
    if isinstance(field, c.FormatField):
        return field
    return None


def _length_prefix(field: c.Construct) -> c.FormatField | None:
    """Return the length field of a `PascalString`, `Prefixed` or `PrefixedArray`."""
    if isinstance(field, c.StringEncoded):
        field = field.subcon
    if isinstance(field, c.Prefixed):
        return _underlying_number(field.lengthfield)
    if is_prefixed_array(field):
        return _underlying_number(unnamed(field.subcons[0]))
    return None
