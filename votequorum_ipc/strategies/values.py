"""Derive a strategy for a field's values from its `construct` definition.

Integers cover the whole range of their type, with a bias towards the limits and small numbers. Strings are
often as long as their field allows.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Any, Final, TypeVar

import construct as c
from hypothesis import reject
from hypothesis import strategies as st

from ..wire import Layout
from ..wire.fields import CharArray, CountedField, ListOf, MarName, Tupled, unnamed
from .constructs import count_field, is_derived, is_prefixed_array

T = TypeVar("T")

RANGES: Final = {
    "b": (-(2**7), 2**7 - 1),
    "B": (0, 2**8 - 1),
    "h": (-(2**15), 2**15 - 1),
    "H": (0, 2**16 - 1),
    "l": (-(2**31), 2**31 - 1),
    "L": (0, 2**32 - 1),
    "q": (-(2**63), 2**63 - 1),
    "Q": (0, 2**64 - 1),
}
"""The minimum and maximum for each integer code of the `struct` module."""

MAX_ITEMS: Final = 40
"""The maximum number of items or bytes to generate for a field of variable size."""

_MAX_STRING_BYTES: Final = 300
_MAX_PREFIXED_STRING_BYTES: Final = 126
"""The maximum length to generate for a length-prefixed string.

The length must fit in even the smallest prefix, a signed byte, which holds at most 127. We subtract 1 because
some prefixes count their own size as part of the length.
"""

_TRANSPARENT: Final = (c.Aligned, c.Default, c.Hex, c.Padded, c.Prefixed, c.Restreamed, c.Transformed)
"""Wrappers that accept the same values as the field they wrap."""

_registered: dict[object, st.SearchStrategy[Any]] = {}


def register_strategy(
    target: c.Construct | type[c.Construct] | Layout, strategy: st.SearchStrategy[Any]
) -> None:
    """Supply the strategy for a field type or a message. Call this before creating strategies that use it.

    Args:
        target: A construct, a construct class such as your own `Adapter`, or a layout. Use a layout if its
            fields depend on each other, as with `Switch`.
        strategy: Generates the field's values. For a layout, it must generate the arguments of `encode`.

    Raises:
        TypeError: If `strategy` is not a hypothesis strategy.
    """
    if not isinstance(strategy, st.SearchStrategy):
        raise TypeError(f"strategy must be a hypothesis strategy, got {strategy!r}")
    _registered[unnamed(target)] = strategy
    fields_of.cache_clear()


@functools.cache
def fields_of(layout: Layout, **chosen: st.SearchStrategy[Any]) -> st.SearchStrategy[dict[str, Any]]:
    """Generate the arguments for a layout's `encode`.

    Most generated responses report success, because programs ignore the other fields of an error response.

    Args:
        layout: The message's layout.
        chosen: Strategies for individual fields, by field name. These override the derived strategies.

    Raises:
        TypeError: If no strategy can be derived for a field; see `register_strategy`.
    """
    return fields_with(layout, chosen)


def fields_with(
    layout: Layout, chosen: Mapping[str, st.SearchStrategy[Any]]
) -> st.SearchStrategy[dict[str, Any]]:
    """Like `fields_of`, but take the strategies as a mapping, so that a field can be named "layout"."""
    chosen = dict(chosen)
    if layout in _registered:
        return _overridden(_registered[layout], st.fixed_dictionaries(chosen))
    fields = named_fields(layout)
    for name, default in layout.defaults.items():
        if name not in chosen:
            chosen[name] = weighted((3, st.just(default)), (1, values_of(fields[name])))
    return _members(layout.construct, fields, chosen, str(layout))


def values_of(bare: c.Construct) -> st.SearchStrategy[Any]:
    """Generate values for a field.

    This supports integers, floats, `Flag`, `Enum`, `FlagsEnum`, `Mapping`, strings, bytes, `Struct`,
    `BitStruct`, `Sequence`, arrays, `ExprAdapter`, and the types in `votequorum_ipc.wire.fields`.

    Args:
        bare: The field's construct.

    Raises:
        TypeError: If the field has any other type, and you haven't called `register_strategy` for it.
    """
    return _values(bare, bare.name or "the field")


def texts(most_bytes: int) -> st.SearchStrategy[str]:
    """Generate C strings. Bytes that are not valid UTF-8 are represented as surrogate escapes.

    Args:
        most_bytes: The maximum encoded length, not counting the terminator.
    """
    longest = st.binary(min_size=1, max_size=4).map(lambda raw: (raw * most_bytes)[:most_bytes])
    raw = st.binary(max_size=min(most_bytes, MAX_ITEMS)) | longest
    return raw.map(lambda value: value.replace(b"\0", b"x").decode("utf-8", "surrogateescape"))


def integers(code: str) -> st.SearchStrategy[int]:
    """Generate integers that fit the given `struct` format code."""
    return _integers(*RANGES[code])


def named_fields(layout: Layout) -> dict[str, c.Construct]:
    """Return the type of each field that a layout's `encode` takes."""
    declared = {field.name: unnamed(field) for field in layout.construct.subcons if field.name}
    return {name: declared[name] for name in layout.fields}


def weighted(*choices: tuple[int, st.SearchStrategy[T]]) -> st.SearchStrategy[T]:
    """Choose among `(weight, strategy)` pairs, shrinking towards the first.

    `one_of` cannot do this, because it flattens nested alternatives and removes duplicates.
    """
    indexes = []
    for index, (weight, _) in enumerate(choices):
        indexes += [index] * weight
    return st.sampled_from(indexes).flatmap(lambda index: choices[index][1])


def as_tuples(lists: st.SearchStrategy[list[Any]]) -> st.SearchStrategy[tuple[Any, ...]]:
    """Turn a strategy for lists into a strategy for tuples.

    We avoid the obvious `lists.map(tuple)`, because hypothesis would then print the whole tuple on one line.
    """
    return lists.flatmap(lambda items: st.just(tuple(items)))


def _values(field: c.Construct, path: str) -> st.SearchStrategy[Any]:
    field = unnamed(field)
    for key in (field, *type(field).__mro__):
        if key in _registered:
            return _registered[key]

    for derive in (_numbers, _enumerations, _strings):
        strategy = derive(field)
        if strategy is not None:
            return strategy
    strategy = _containers(field, path)
    if strategy is None:
        raise TypeError(
            f"cannot derive a strategy for {path} ({type(field).__name__}); "
            "supply one with votequorum_ipc.strategies.register_strategy()"
        )
    return strategy


def _numbers(field: c.Construct) -> st.SearchStrategy[Any] | None:
    match field:
        case c.FormatField() if field.fmtstr[-1] in RANGES:
            return integers(field.fmtstr[-1])
        case c.FormatField() if field.fmtstr[-1] in "efd":
            # Exclude NaN, so that a valid message compares equal after a round trip. Mutations cover NaN.
            return st.floats(width=field.length * 8, allow_nan=False)
        case c.BytesInteger(length=int(length)):
            return _sized_integers(length * 8, signed=field.signed)
        case c.BitsInteger(length=int(length)):
            return _sized_integers(length, signed=field.signed)
    if field is c.VarInt:
        return integers("Q")
    if field is c.ZigZag:
        return integers("q")
    return None


def _enumerations(field: c.Construct) -> st.SearchStrategy[Any] | None:
    match field:
        case c.Enum():
            return st.sampled_from([str(name) for name in field.encmapping])
        case c.Mapping():
            return st.sampled_from(list(field.encmapping))
        case c.FlagsEnum():
            return _dictionaries(dict.fromkeys(field.flags, st.booleans()), {})
    if field is c.Flag:
        return st.booleans()
    return None


def _strings(field: c.Construct) -> st.SearchStrategy[Any] | None:
    match field:
        case CharArray():
            return texts(field.length - 1)
        case MarName():
            return texts(field.LONGEST)
        case c.StringEncoded(subcon=c.FixedSized(length=int(length))):
            return _encodable_text(field.encoding, length)
        case c.StringEncoded(subcon=c.FixedSized()):
            return None  # The length depends on another field.
        case c.StringEncoded(subcon=c.Prefixed()):
            return _encodable_text(field.encoding, _MAX_PREFIXED_STRING_BYTES)
        case c.StringEncoded():
            return _encodable_text(field.encoding, _MAX_STRING_BYTES)
        case c.Bytes(length=int(length)):
            # If we used `map`, hypothesis would print the value as a call that can't be pasted into a test.
            patterns = st.binary(min_size=1, max_size=MAX_ITEMS)
            return patterns.flatmap(lambda pattern: st.just((pattern * length)[:length]))
    if field is c.GreedyBytes:
        return st.binary(max_size=MAX_ITEMS)
    return None


def _containers(field: c.Construct, path: str) -> st.SearchStrategy[Any] | None:
    match field:
        case Tupled():
            members = [_values(member, path) for member in field.subcon.subcons if member.name]
            return st.builds(field.record, *members)
        case c.Struct():
            named = {member.name: member for member in field.subcons if member.name}
            return _members(field, named, {}, path)
        case c.Sequence():
            items = [st.none() if is_derived(item) else _values(item, path) for item in field.subcons]
            return st.tuples(*items).map(list)
        case c.Array(count=int(count)):
            return _fixed_lists(_values(field.subcon, f"{path}[]"), count)
        case CountedField() | c.GreedyRange():
            return _any_length(field, path)
        case c.ExprAdapter():
            return _adapted(field, _values(field.subcon, path))
    if is_prefixed_array(field):
        return _any_length(unnamed(field.subcons[1]), path)
    if isinstance(field, _TRANSPARENT):
        return _values(field.subcon, path)
    return None


def _members(
    struct: c.Struct,
    fields: Mapping[str, c.Construct],
    chosen: Mapping[str, st.SearchStrategy[Any]],
    path: str,
) -> st.SearchStrategy[dict[str, Any]]:
    """Generate a dictionary of values for a struct's fields. Each count matches the length of its list."""
    strategies = {}
    counted: dict[str, list[str]] = {}
    for name, field in fields.items():
        count = count_field(field, struct)
        if count is not None:
            counted.setdefault(count, []).append(name)

        if name in chosen:
            strategies[name] = chosen[name]
        elif count is not None and unnamed(field) not in _registered:
            strategies[name] = _any_length(unnamed(field), f"{path}.{name}")
        elif not is_derived(field):
            strategies[name] = _values(field, f"{path}.{name}")

    return _dictionaries(strategies | dict(chosen), counted)


@st.composite
def _dictionaries(
    draw: st.DrawFn, strategies: Mapping[str, st.SearchStrategy[Any]], counted: Mapping[str, list[str]]
) -> dict[str, Any]:
    # `fixed_dictionaries` also varies the order of the keys, which would only produce duplicate messages.
    values = {name: draw(strategy) for name, strategy in strategies.items()}
    for count, lists in counted.items():
        length = min(len(values[name]) for name in lists)
        for name in lists:
            values[name] = values[name][:length]
        if count in values:
            values[count] = length
    return values


@st.composite
def _overridden(
    draw: st.DrawFn,
    dictionaries: st.SearchStrategy[Mapping[str, Any]],
    overrides: st.SearchStrategy[dict[str, Any]],
) -> dict[str, Any]:
    return {**draw(dictionaries), **draw(overrides)}


@st.composite
def _adapted(draw: st.DrawFn, adapter: c.Adapter, raw_values: st.SearchStrategy[Any]) -> Any:
    """Generate raw values for an adapter's underlying field, and decode them with the adapter."""
    data = adapter.subcon.build(draw(raw_values))
    try:
        value = adapter.parse(data)
        adapter.build(value)
    except Exception:  # The adapter may reject a value with any exception.
        reject()
    return value


def _any_length(field: c.Construct, path: str) -> st.SearchStrategy[Any]:
    max_size = MAX_ITEMS
    if isinstance(field, CountedField):
        max_size = min(max_size, field.most)
    if isinstance(field, ListOf):
        return st.lists(_values(field.subcon, f"{path}[]"), max_size=max_size).map(tuple)
    if isinstance(field, CountedField | c.Bytes):
        return st.binary(max_size=max_size)
    return st.lists(_values(field.subcon, f"{path}[]"), max_size=max_size)


def _fixed_lists(items: st.SearchStrategy[Any], count: int) -> st.SearchStrategy[list[Any]]:
    if count <= MAX_ITEMS:
        return st.lists(items, min_size=count, max_size=count)
    # hypothesis limits the amount of data in a case, so we fill long arrays by repeating a short list.
    return st.lists(items, min_size=1, max_size=MAX_ITEMS).map(lambda pattern: (pattern * count)[:count])


def _encodable_text(encoding: str, max_bytes: int) -> st.SearchStrategy[str]:
    def truncate(text: str) -> str:
        return text.encode(encoding)[:max_bytes].decode(encoding, "ignore")

    characters = st.characters(codec=encoding, exclude_characters="\0")
    longest = characters.map(lambda character: character * max_bytes)
    return (st.text(characters, max_size=MAX_ITEMS) | longest).map(truncate)


def _sized_integers(bits: int, *, signed: bool) -> st.SearchStrategy[int]:
    if signed:
        return _integers(-(1 << bits - 1), (1 << bits - 1) - 1)
    return _integers(0, (1 << bits) - 1)


@functools.cache
def _integers(minimum: int, maximum: int) -> st.SearchStrategy[int]:
    boundaries = {0, 1, 16, 24, 255, 256, 4096}
    for limits in RANGES.values():
        boundaries.update(limits)
    in_range = [value for value in boundaries if minimum <= value <= maximum]
    in_range.sort(key=lambda value: (abs(value), value < 0))
    # C code often converts unsigned values to signed ones, so include the limits of both types.
    limits_of_type = [minimum, maximum, maximum // 2, maximum // 2 + 1] * (len(in_range) // 2)
    return st.integers(minimum, maximum) | st.sampled_from(in_range + limits_of_type)
