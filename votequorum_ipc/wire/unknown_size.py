"""Keeps a field from being built with a size that isn't known yet. No message of corosync needs this module.

A message of variable size is built first, and its header gets the size afterwards. Until then, no field can
know the size::

    files.request("open", 1, "name" / CString("utf8"), "mode" / If(this.size > 20, Int8un))

The rule is that such a field fails, unless the caller passes `size`. If a field only reads the header, as a
`Checksum` does, or converts the size to a string, the message is built again with the right size.

A test of the size's type or identity, such as `isinstance(this.size, int)`, goes unnoticed.
"""

from __future__ import annotations

import io
from collections.abc import Mapping
from typing import Any, NoReturn

import construct as c

from .header import ID_AND_SIZE


def watch(values: Mapping[str, Any], size_name: str) -> tuple[io.BytesIO, dict[str, Any]]:
    """Return a stream to build a message in, and a copy of `values` with a placeholder for the size."""
    message = _WatchedStream()
    return message, {**values, size_name: _UnknownSize(size_name, message)}


def was_seen(message: io.BytesIO) -> bool:
    """Return whether a field may have used the missing size, so that the message must be built again."""
    return isinstance(message, _WatchedStream) and message.size_was_seen


class _WatchedStream(io.BytesIO):
    """A message that is being built. It records whether a field has read the header."""

    size_was_seen = False

    def read(self, size: int | None = -1, /) -> bytes:
        if self.tell() < ID_AND_SIZE.size:
            self.size_was_seen = True
        return super().read(size)

    def getvalue(self) -> bytes:
        self.size_was_seen = True
        return super().getvalue()

    def getbuffer(self) -> memoryview:
        self.size_was_seen = True
        return super().getbuffer()


class _UnknownSize:
    """The size of a message while it is being built. Unlike None, it can't be compared, or select a case."""

    def __init__(self, name: str, message: _WatchedStream) -> None:
        self._name = name
        self._message = message

    def __repr__(self) -> str:
        self._message.size_was_seen = True  # Refusing would break `Probe`, which prints the whole context.
        return f"<unknown size; pass {self._name!r}>"

    def __getattr__(self, name: str) -> NoReturn:
        if hasattr(int, name):
            self._refuse()
        raise AttributeError(name)

    def _refuse(self, *_: object) -> NoReturn:
        # `Optional`, `Select` and `GreedyRange` would suppress any other exception.
        raise c.ExplicitError(f"depends on the size of the message, which isn't known; pass {self._name!r}")

    __bool__ = __hash__ = __index__ = __format__ = _refuse
    __abs__ = __pos__ = __round__ = __trunc__ = _refuse
    __eq__ = __ne__ = __lt__ = __le__ = __gt__ = __ge__ = _refuse
    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = __neg__ = _refuse
    __truediv__ = __rtruediv__ = __floordiv__ = __rfloordiv__ = __mod__ = __rmod__ = _refuse
    __and__ = __rand__ = __or__ = __ror__ = __xor__ = __rxor__ = __invert__ = _refuse
    __lshift__ = __rlshift__ = __rshift__ = __rrshift__ = _refuse
    __pow__ = __rpow__ = __divmod__ = __rdivmod__ = _refuse
