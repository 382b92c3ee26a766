"""Lets `pickle` and `copy.deepcopy` handle this package's constructs.

Our constructs contain `struct.Struct` objects, which can be neither pickled nor copied, and `Padding`, which
cannot be pickled because it holds local functions. We store the calls that create these objects instead.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any

import construct as c


class Copyable:
    """A mixin for constructs whose attributes include `struct.Struct` or `Padding` objects."""

    def __reduce__(self) -> tuple[Any, ...]:
        state = {name: _copyable(value) for name, value in vars(self).items()}
        return _create, (type(self),), state


def is_padding(field: object) -> bool:
    """Return whether a field is a `construct.Padding`, or a deep copy of one."""
    return isinstance(field, c.Padded) and isinstance(field.subcon, type(c.Pass))


class _Call:
    """An object that turns into the result of a call when it is unpickled or copied."""

    def __init__(self, function: Callable[..., Any], *args: Any) -> None:
        self._call = (function, args)

    def __reduce__(self) -> tuple[Any, ...]:
        return self._call


def _create(cls: type) -> Any:
    return object.__new__(cls)


def _copyable(value: Any) -> Any:
    if type(value) in (list, tuple):
        return type(value)(map(_copyable, value))
    if type(value) is struct.Struct:
        return _Call(struct.Struct, value.format)
    if type(value) is c.Struct and value.parsed is None:
        return _Call(c.Struct, *map(_copyable, value.subcons))
    if type(value) is c.Padded and is_padding(value):
        return _Call(c.Padding, value.length, value.pattern)
    return value
