"""Building blocks of the generated stubs. This module exists only for type checkers.

One class per message describes both the arguments of `encode` and the result of `decode`.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Self, dataclass_transform

from ..types import RingId
from .layout import Layout

class Message[**P, Read](Layout):
    id: int
    encode: Callable[P, bytes]
    def decode(self, data: bytes) -> Read: ...

def message[**P, Read](fields: Callable[P, Read]) -> Message[P, Read]: ...

class _Tuple(tuple[Any, ...]):
    # ty and pyrefly would check the arguments of `encode` against `tuple.__new__`.
    def __new__(cls, *args: Any, **kwargs: Any) -> Self: ...

@dataclass_transform(kw_only_default=True)
class Fields(_Tuple):
    _fields: tuple[str, ...]
    def _asdict(self) -> dict[str, Any]: ...

class Nothing(Fields):
    # mypy generates no `__init__` for a class without fields, and would accept any argument.
    def __init__(self) -> None: ...

class Status(Fields):
    error: int = ...

class _Field[Read, Written]:
    """A field for which `encode` accepts more types than `decode` returns."""
    def __get__(self, instance: object, owner: Any) -> Read: ...
    def __set__(self, instance: object, value: Written) -> None: ...

Ring = _Field[RingId, tuple[int, int] | Mapping[str, int]]
Numbers = _Field[tuple[int, ...], Sequence[int]]
Pairs = _Field[tuple[tuple[int, int], ...], Sequence[tuple[int, int] | Mapping[str, int]]]
Addresses = _Field[tuple[tuple[int, int, int], ...], Sequence[tuple[int, int, int] | Mapping[str, int]]]
