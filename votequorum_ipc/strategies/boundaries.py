"""Strategies for integers and lengths that favor the values at which programs go wrong.

We don't know the size of a program's buffers and tables, but it is usually a power of two, a round decimal
number, or a limit of the protocol. An off-by-one error needs exactly that length, or one of its neighbors.

The weights are repeated entries in a sorted table. `sampled_from` chooses uniformly, which `integers` does
not, and a single choice from a sorted table shrinks to the smallest value that still fails.
"""

from __future__ import annotations

import functools
from typing import Final

from hypothesis import strategies as st

from .constructs import CACHE_SIZE

_ROUND_NUMBERS: Final = (10, 20, 50, 100, 200, 500, 1000)
_TYPE_WIDTHS: Final = (8, 16, 32, 64)
_SMALL_INTEGERS: Final = [0] * 8 + [1] * 5 + [2] * 4 + [3] * 2 + list(range(4, 18))


@functools.lru_cache(CACHE_SIZE)
def lengths(limit: int, *, favor_limit: bool = True) -> st.SearchStrategy[int]:
    """Generate lengths from 0 to `limit`."""
    return st.sampled_from(length_table(limit, favor_limit=favor_limit))


@functools.lru_cache(CACHE_SIZE)
def length_table(limit: int, *, favor_limit: bool = True) -> list[int]:
    """Return the lengths that `lengths` chooses from."""
    table = [0, 1, 2, 3] * 4 + list(range(41))
    for exponent in range(3, limit.bit_length() + 1):
        table += _neighbors(1 << exponent) * (5 if exponent <= 8 else 2)
    for number in _ROUND_NUMBERS:
        table += _neighbors(number)
    table = [length for length in table if length <= limit]
    if favor_limit:
        table += [max(limit - 1, 0), limit, limit] * (len(table) // 30 + 1)
        # An off-by-one error in the check of a limit only shows at exactly that length.
        table += [limit] * (len(table) // 8)
    return sorted(table)


@functools.lru_cache(CACHE_SIZE)
def integers_between(minimum: int, maximum: int) -> st.SearchStrategy[int]:
    """Generate integers: arbitrary ones, small ones, the edges of the type, and powers of two."""
    return st.one_of(st.integers(minimum, maximum), *map(st.sampled_from, integer_tables(minimum, maximum)))


@functools.lru_cache(CACHE_SIZE)
def integer_tables(minimum: int, maximum: int) -> list[list[int]]:
    """Return the tables that `integers_between` chooses from."""
    # C code often converts between signed and unsigned values, so include the edges of both types.
    edges = [minimum, minimum + 1, -1, maximum // 2, maximum // 2 + 1, maximum - 1, maximum, maximum]
    powers = [24]
    for exponent in range(4, maximum.bit_length()):
        is_common = exponent <= 12 or exponent in _TYPE_WIDTHS or exponent + 1 in _TYPE_WIDTHS
        if is_common:
            powers += _neighbors(1 << exponent)
        else:
            powers.append(1 << exponent)

    tables = []
    for table in (_SMALL_INTEGERS, _SMALL_INTEGERS, edges, edges, powers):
        in_range = [value for value in table if minimum <= value <= maximum]
        if in_range:
            tables.append(sorted(in_range, key=abs))
    return tables


def _neighbors(number: int) -> list[int]:
    return [number - 1, number, number + 1]
