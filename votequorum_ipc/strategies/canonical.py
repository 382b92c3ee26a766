"""Replace a generated value by the one that decoding returns, where several values have the same encoding.

A test compares a parser's result with the generated fields, so any other value would fail a correct parser.
"""

from __future__ import annotations

from typing import Any, Final

import construct as c

_CONSTRUCT_KEYS: Final = ("_io", "_flagsenum")
"""The keys that construct adds to a parsed value. A declared member may start with an underscore too."""


class DecodedList(list[Any]):
    """A list that also equals a tuple with the same items.

    `decode` returns a list for a nested `ListOf`, but a tuple at the top level, so tests expect either.
    """

    def __eq__(self, other: object) -> bool:
        if isinstance(other, tuple):
            other = list(other)
        return super().__eq__(other)

    def __ne__(self, other: object) -> bool:
        return not self == other


def as_decoded(field: c.Construct, value: Any) -> Any:
    """Encode and decode a value. Return it unchanged if the field depends on the rest of the message."""
    try:
        return _plain(field.parse(field.build(value)))
    except (c.ConstructError, KeyError, AttributeError):
        return value


def canonical_names(field: c.Enum | c.Mapping) -> list[Any]:
    """Return an enumeration's names, with each alias replaced by the name that its value decodes to."""
    return [_plain(field.decmapping[value]) for value in field.encmapping.values()]


def with_implied_flags(field: c.FlagsEnum, flags: dict[str, bool]) -> dict[str, bool]:
    """Also set each flag whose bits are all set: part of a mask, a mask of set flags, or a flag of zero."""
    bits = 0
    for name, is_set in flags.items():
        if is_set:
            bits |= field.flags[name]
    return {name: bits & mask == mask for name, mask in field.flags.items()}


def _plain(value: Any) -> Any:
    """Convert construct's own types to built-in ones, so that a counterexample can be pasted."""
    if isinstance(value, c.Container):
        return {str(name): _plain(item) for name, item in value.items() if name not in _CONSTRUCT_KEYS}
    if isinstance(value, c.ListContainer):
        return DecodedList(_plain(item) for item in value)
    if isinstance(value, c.EnumIntegerString):
        return str(value)
    return value
