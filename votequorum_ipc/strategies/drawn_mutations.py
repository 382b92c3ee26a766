"""Draw one mutation for a valid message: its kind, its place and its new value.

hypothesis shrinks a message and its mutation separately, so each draw must keep its meaning while the message
gets shorter. An index into a table of the message's places would not: removing a list item moves all later
places, and the failure disappears. So we choose a field by its name, and then an offset within that field.
This also gives each field the same share of the mutations, however long the lists are.
"""

from __future__ import annotations

import functools
import random
import re
import struct
from typing import Any, Final, NamedTuple

import construct as c
from hypothesis import strategies as st

from ..wire import Layout
from ..wire.fields import CountOf
from ..wire.parts import pieces
from .boundaries import integer_tables, integers_between, lengths
from .combinators import stable_choice
from .constructs import CACHE_SIZE
from .mutations import Lie, Site, mutation_sites, tail_sites
from .values import MAX_ITEMS, RANGES, integers

_KIND_WEIGHTS: Final = {Lie.COUNT: 5, Lie.TERMINATOR: 5, Lie.LENGTH: 3, Lie.PADDING: 4}
"""The relative weight of each kind of mutation. The default is 1.

We mutate counts, terminators and lengths more often, because C programs often fail to check them. A message
has many places with padding, and a parser may get only one of them wrong.
"""

_TAIL_WEIGHT: Final = 4
"""The weight of a string's tail, relative to other padding."""

_CONTENT_WEIGHT: Final = 4
"""How often a message is truncated inside a string or list, relative to a number."""

_OLD_DATA: Final = st.binary(min_size=1, max_size=8) | st.sampled_from([b"a", b"a\0", b"\xff"])
"""The patterns that fill a string's tail."""

_EXTRA_BYTES: Final = [1, 4, 8] * 10 + list(range(1, 65))
_MISSING_BYTES: Final = [-1, -4] * 6 + list(range(-8, 0))
_OFFSETS_FROM_END: Final = st.sampled_from(sorted(_EXTRA_BYTES + _MISSING_BYTES, key=abs))

_HIGH_BITS: Final = st.sampled_from([0] * 8 + [0b01, 0b10])
"""What to add to the two highest bits of a count."""

_ITEM_INDEX: Final = re.compile(r"\[\d+\]")


class Mutation(NamedTuple):
    """The arguments of `AlmostValid` that follow the frame."""

    lie: Lie
    field: str
    value: int | bytes


def draw_mutation(draw: st.DrawFn, layout: Layout, data: bytes) -> Mutation:
    """Draw a mutation that changes the valid message `data`."""
    abridged = list(mutation_sites(layout, data, abridged=True))

    # Choose the kind of mutation first, and then the place to apply it. Most fields are plain integers, so if
    # we chose the place first, we would rarely mutate a count, a terminator or padding.
    possible = {Lie.LENGTH, *(site.kind for site in abridged)}
    weights = {kind.value: _KIND_WEIGHTS.get(kind, 1) for kind in Lie if kind in possible}
    kind = Lie(stable_choice(draw, weights))
    if kind is Lie.LENGTH:
        return Mutation(kind, "length", _draw_length(draw, layout, data))

    site = _draw_site(draw, layout, data, kind, abridged)
    original = data[site.start : site.start + site.size]
    value = draw(_OLD_DATA if site.is_tail else replacements(site))
    if kind is Lie.COUNT and site.format and draw(st.booleans()):
        value = _draw_plausible_count(draw, site.format, original)
    if site.pack(value) == original:
        value = _different(value)
    return Mutation(kind, site.name, value)


def random_mutation(rng: random.Random, layout: Layout, data: bytes) -> Mutation:
    """Like `draw_mutation`, but ten times faster. It has fewer values, and leaves numbers and tails alone."""
    sites = list(mutation_sites(layout, data, abridged=True))
    kinds = list(dict.fromkeys([Lie.LENGTH, *(site.kind for site in sites if site.kind is not Lie.FIELD)]))
    [kind] = rng.choices(kinds, [_KIND_WEIGHTS.get(kind, 1) for kind in kinds])
    if kind is Lie.LENGTH:
        site = rng.choice(sites)
        near_end = len(data) + rng.choice(_EXTRA_BYTES + _MISSING_BYTES)
        return Mutation(kind, "length", rng.choice([site.start + 1, rng.randrange(len(data)), near_end]))
    site = rng.choice([site for site in sites if site.kind is kind])
    if not site.format:
        return Mutation(kind, site.name, b"a" * site.size)
    return Mutation(kind, site.name, rng.choice(rng.choice(integer_tables(*RANGES[site.format[-1]]))))


def _draw_plausible_count(draw: st.DrawFn, integer_format: str, original: bytes) -> int:
    """Draw a false count that can pass a parser's check."""
    count: int = struct.unpack(integer_format, original)[0]
    minimum, maximum = RANGES[integer_format[-1]]
    excess = 1 + draw(lengths(MAX_ITEMS))
    high_bits = draw(_HIGH_BITS)
    if not high_bits:
        # A count that is only somewhat too large passes a check against the limit.
        return min(count + excess, maximum)
    # The highest bits are lost when a parser multiplies the count by the size of an item.
    modulus = maximum - minimum + 1
    count += high_bits * modulus // 4
    return count if count <= maximum else count - modulus


def replacements(site: Site) -> st.SearchStrategy[Any]:
    """Generate new values for a mutation site."""
    return _replacements(site.kind, site.size, site.format, site.capacity)


@functools.lru_cache(CACHE_SIZE)
def _replacements(kind: Lie, size: int, integer_format: str, capacity: int) -> st.SearchStrategy[Any]:
    if kind is Lie.TERMINATOR and integer_format:
        # The length field of a `MarName`.
        _, maximum = RANGES[integer_format[-1]]
        return integers_between(capacity + 1, maximum)
    if kind is Lie.TERMINATOR:
        return st.integers(1, 255).map(lambda byte: bytes([byte]) * size)
    if integer_format:
        return integers(integer_format[-1])
    # Include the value with all bits set, which is a NaN if the field is a float.
    return st.binary(min_size=size, max_size=size) | st.just(b"\xff" * size)


def _draw_site(draw: st.DrawFn, layout: Layout, data: bytes, kind: Lie, abridged: list[Site]) -> Site:
    """Choose a field, and then one of its sites. A field in a list has a site in each item."""
    sites = [site for site in abridged if site.kind is kind]
    if kind is Lie.PADDING:
        sites += tail_sites(layout, data)
    field = stable_choice(draw, {_field_of(site): _TAIL_WEIGHT if site.is_tail else 1 for site in sites})

    sites = [site for site in sites if _field_of(site) == field]
    if any(site.is_abridged for site in sites):
        # Visiting every item of a long list is slow, so we only do that if an item can be chosen.
        sites = [site for site in mutation_sites(layout, data) if site.kind is kind]
        sites = [site for site in sites if _field_of(site) == field]
    return sites[draw(_indexes(len(sites)))]


def _field_of(site: Site) -> str:
    """Return a site's name without the indexes of items, such as "node_list[].state"."""
    return _ITEM_INDEX.sub("[]", site.name)


def _draw_length(draw: st.DrawFn, layout: Layout, data: bytes) -> int:
    """Draw a wrong length, as an offset from the end of the message, or from either end of a field."""
    if draw(st.booleans()):
        return len(data) + draw(_OFFSETS_FROM_END)

    starts: dict[str, int] = {}
    weights = {}
    for piece in pieces(layout.construct, data, abridged=True):
        name, is_item, _ = piece.name.partition("[")
        if name and piece.size and piece.start < len(data):
            starts.setdefault(name, piece.start)
            is_number = isinstance(piece.field, c.FormatField | CountOf) and not is_item
            weights[name] = 1 if is_number else _CONTENT_WEIGHT
    start = starts[stable_choice(draw, weights)]
    end = min((other for other in starts.values() if other > start), default=len(data))
    positions = range(start, end)
    return positions[draw(_indexes(len(positions)))]


@functools.lru_cache(CACHE_SIZE)
def _indexes(length: int) -> st.SearchStrategy[int]:
    """Generate indexes into a sequence. A negative index keeps its distance from the end."""
    return st.integers(-1, 0) | st.integers(-length, length - 1)


def _different(value: int | bytes) -> int | bytes:
    # This is cheaper than a filter, which would be a new strategy for every message.
    if isinstance(value, bytes):
        return bytes([value[0] ^ 1]) + value[1:]
    return value ^ 1
