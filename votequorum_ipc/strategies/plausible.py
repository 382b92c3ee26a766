"""Derive ordinary, harmless values from a declaration: small numbers, short names and short lists.

A program rejects a message as soon as one field is absurd, so a message in which every field is random
reaches little code. We start from plausible values instead, and then change one or a few.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import construct as c

from ..wire import Layout
from ..wire.fields import CharArray, CountedField, ListOf, MarName, Tupled, fixed_size, unnamed
from .constructs import is_derived, is_prefixed_array
from .values import TRANSPARENT, is_registered, named_fields, with_matching_counts

VARIANTS: Final = 4
"""The number of plausible values of a field. There are few, so that different messages often agree."""


class NoPlausibleValue(Exception):
    """The field has an unsupported type, or the user has supplied its strategy."""


def plausible_fields(layout: Layout, known: Mapping[str, Any]) -> dict[str, Any]:
    """Return plausible arguments for a layout's `encode`, using the values in `known` where possible.

    Raises:
        NoPlausibleValue: If one of the other fields has no plausible value.
    """
    fields = {}
    for name, field in named_fields(layout).items():
        if name in known:
            fields[name] = known[name]
        elif name in layout.defaults:
            fields[name] = layout.defaults[name]
        elif not is_derived(field):
            fields[name] = plausible_value(field, 1)
    return with_matching_counts(layout.construct, fields)


def plausible_value(field: c.Construct, variant: int) -> Any:
    """Return one of a field's plausible values, or raise `NoPlausibleValue`."""
    field = unnamed(field)
    if is_registered(field):
        raise NoPlausibleValue
    for derive in (_number, _string, _container, _variable):
        value = derive(field, variant)
        if value is not None:
            return value
    raise NoPlausibleValue


def _number(field: c.Construct, variant: int) -> Any:
    match field:
        case c.FormatField() if field.fmtstr[-1] in "efd":
            return float(variant)
        case c.FormatField() | c.BytesInteger():
            return variant
        case c.BitsInteger():
            return 0
        case c.Enum():
            return str(list(field.encmapping)[variant % len(field.encmapping)])
        case c.Mapping():
            return list(field.encmapping)[variant % len(field.encmapping)]
        case c.FlagsEnum():
            return {name: index + 1 == variant for index, name in enumerate(field.flags)}
    if field is c.Flag:
        return bool(variant % 2)
    if field is c.VarInt or field is c.ZigZag:
        return variant
    return None


def _string(field: c.Construct, variant: int) -> Any:
    match field:
        case CharArray():
            return _name(variant)[: field.length - 1]
        case MarName():
            return _name(variant)
        case c.StringEncoded():
            raw = _name(variant).encode(field.encoding)
            return raw[: fixed_size(field)].decode(field.encoding, "ignore")
        case c.Bytes(length=int(length)):
            return _name(variant).encode().ljust(length, b"\0")[:length]
    return None


def _container(field: c.Construct, variant: int) -> Any:
    match field:
        case Tupled():
            return field.record(*[variant] * len(field.record._fields))
        case c.Struct():
            members = [member for member in field.subcons if member.name and not is_derived(member)]
            values = {member.name: plausible_value(member, variant) for member in members}
            return with_matching_counts(field, values)
        case c.Sequence():
            return [None if is_derived(item) else plausible_value(item, variant) for item in field.subcons]
        case c.Array(count=int(count)):
            return [plausible_value(field.subcon, variant)] * count
    if isinstance(field, TRANSPARENT):
        return plausible_value(field.subcon, variant)
    return None


def _variable(field: c.Construct, variant: int) -> Any:
    match field:
        case ListOf():
            return tuple(_items(field.subcon, min(variant, field.most)))
        case c.Array() | c.GreedyRange():
            return _items(field.subcon, variant)
        case CountedField():
            return _blob(variant)[: field.most]
    if field is c.GreedyBytes or isinstance(field, c.Bytes):
        return _blob(variant)
    if is_prefixed_array(field):
        return _items(unnamed(field.subcons[1]).subcon, variant)
    return None


def _name(variant: int) -> str:
    return "abcd"[variant]


def _blob(variant: int) -> bytes:
    """Return a C string that has the size of an integer type."""
    return b"a" * ((1 << variant) - 1) + b"\0"


def _items(item: c.Construct, count: int) -> list[Any]:
    return [plausible_value(item, index + 1) for index in range(count)]
