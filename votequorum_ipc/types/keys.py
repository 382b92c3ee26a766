"""Values and change notifications of the cmap service."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from .enumerations import OpenFlag


class ValueType(enum.IntEnum):
    """The type of a value in cmap (CMAP_VALUETYPE_* in cmap.h)."""

    INT8 = 1
    UINT8 = 2
    INT16 = 3
    UINT16 = 4
    INT32 = 5
    UINT32 = 6
    INT64 = 7
    UINT64 = 8
    FLOAT = 9
    DOUBLE = 10
    STRING = 11
    BINARY = 12


Value = int | float | str | bytes
"""The value of a cmap key."""

MapName = Literal["cmap", "stats"]
"""The name of a map: "cmap" has the configuration and runtime keys, and "stats" has the statistics."""


class TrackType(OpenFlag):
    """Which changes `track_add` reports (CMAP_TRACK_* in cmap.h)."""

    DELETE = 1
    MODIFY = 2
    ADD = 4
    PREFIX = 8
    """Track every key that starts with the given name, instead of requiring an exact match."""


ALL_TRACK_TYPES: Final = TrackType.DELETE | TrackType.MODIFY | TrackType.ADD | TrackType.PREFIX
"""Track every kind of change to all keys under the given prefix."""


@dataclass(frozen=True, slots=True)
class KeyChange:
    """A key was added, modified or deleted.

    `old` is None if the key had no value before, and `new` is None if it has none now. In the
    statistics map, `old` is also None for a modified key, because corosync doesn't report the previous value.
    """

    track: int
    """The number that `track_add` returned."""
    key: str
    change: TrackType
    old: Value | None
    new: Value | None
    type: ValueType | None = field(default=None, compare=False)
    """The type of `new`, or of `old` if the key was deleted."""


class TypedValue(NamedTuple):
    """A key's value and its type."""

    type: ValueType
    value: Value
