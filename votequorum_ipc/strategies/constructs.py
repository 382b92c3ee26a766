"""Recognize common patterns in `construct` definitions."""

from __future__ import annotations

import functools
from typing import Final

import construct as c

from ..wire.fields import CountedField, CountOf, RestOfMessage, unnamed

CACHE_SIZE: Final = 256
"""The size of each cache whose keys come from layouts. A program can declare and drop any number of those."""


def is_derived(field: c.Construct) -> bool:
    """Return whether a field computes its own value when a message is built."""
    field = unnamed(field)
    if isinstance(field, c.Padded):
        return field.subcon is c.Pass
    return isinstance(field, c.Const | c.Rebuild | c.Computed | c.Checksum | c.Check | CountOf)


def is_prefixed_array(field: c.Construct) -> bool:
    """Return whether a field was created by `PrefixedArray`.

    We can't use `isinstance` for this, because `PrefixedArray` is a function.
    """
    return isinstance(field, c.FocusedSeq) and [sub.name for sub in field.subcons] == ["count", "items"]


def is_greedy(field: c.Construct) -> bool:
    """Return whether a field reads to the end of its input, and therefore takes any padding for content."""
    field = unnamed(field)
    if isinstance(field, c.Struct | c.Sequence):
        return bool(field.subcons) and is_greedy(field.subcons[-1])
    if isinstance(field, c.Adapter | c.Default):
        return is_greedy(field.subcon)
    return field is c.GreedyBytes or isinstance(field, c.GreedyRange | RestOfMessage)


def depends_on_other_fields(field: c.Construct) -> bool:
    """Return whether a field's length or type is an expression, such as `(this.words - 5) * 4`."""
    match field:
        case c.Switch() | c.IfThenElse():
            return True
        case c.StringEncoded():
            return depends_on_other_fields(field.subcon)
        case c.Array():
            return callable(field.count)
        case c.Bytes() | c.BytesInteger() | c.BitsInteger() | c.FixedSized():
            return callable(field.length)
    return False


def count_field(field: c.Construct, struct: c.Struct) -> str | None:
    """Return the name of the `struct` member that holds this field's length, as in `Array(this.n, ...)`."""
    field = unnamed(field)
    if isinstance(field, CountedField):
        return field.count_field
    if isinstance(field, c.Array):
        expression = field.count
    elif isinstance(field, c.Bytes):
        expression = field.length
    else:
        return None
    if not callable(expression):
        return None

    # Evaluate the expression with a unique marker in place of each member. If the expression simply refers to
    # one member, we get that member's marker back.
    markers = {member.name: object() for member in struct.subcons if member.name}
    try:
        result = expression(c.Container(markers))
    except (TypeError, KeyError, AttributeError):
        return None
    for name, marker in markers.items():
        if result is marker:
            return str(name)
    return None


@functools.lru_cache(CACHE_SIZE)
def count_field_names(struct: c.Struct) -> frozenset[str]:
    """Return the unqualified names of all count fields in a struct and its nested structs."""
    names = set()
    for member in struct.subcons:
        if name := count_field(member, struct):
            names.add(name)
        nested = unnamed(member)
        while isinstance(nested, c.Subconstruct):
            nested = nested.subcon
        if isinstance(nested, c.Struct):
            names.update(count_field_names(nested))
    return frozenset(names)
