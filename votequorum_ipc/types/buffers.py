"""Helpers for binary payloads. A payload can be any object that supports the buffer protocol."""

import sys
from typing import TYPE_CHECKING

from ..errors import InvalidParam

if sys.version_info >= (3, 12):
    from collections.abc import Buffer
elif TYPE_CHECKING:
    from typing_extensions import Buffer  # Type checkers have built-in stubs for this module.
else:
    Buffer = bytes | bytearray | memoryview

__all__ = ["Buffer", "buffer_size"]


def buffer_size(data: Buffer, name: str) -> int:
    """Return the size of a buffer in bytes. This can differ from `len`, which counts items.

    Raises:
        InvalidParam: `data` is not a buffer. The error message uses `name` to refer to the argument.
    """
    try:
        return memoryview(data).nbytes
    except TypeError:
        raise InvalidParam(f"{name} must be a bytes-like object, got {type(data).__name__}") from None
