"""Helpers for binary payloads. A payload can be any object that supports the buffer protocol."""

import contextlib
from collections.abc import Buffer, Collection
from typing import SupportsBytes

from ..errors import InvalidParam

Payload = Buffer | SupportsBytes | Collection[int]
"""Anything that `as_buffer` accepts."""


def as_buffer(data: Payload, name: str) -> bytes | memoryview:
    """Return the bytes that `data` stands for, without copying a buffer.

    Unlike `bytes(data)`, this never takes a number for a length. For example, `numpy.uint32(1)` is a buffer
    of four bytes, but `bytes` would convert it to one zero byte.

    Raises:
        InvalidParam: `data` is not a buffer, an object with a `__bytes__` method, or a collection of ints
            from 0 to 255. The error message uses `name` to refer to the argument.
    """
    if type(data) is bytes:
        return data
    if isinstance(data, SupportsBytes):
        return bytes(data)
    with contextlib.suppress(TypeError):
        return memoryview(data)  # type: ignore[arg-type]
    if isinstance(data, Collection) and not isinstance(data, str):
        try:
            return bytes(iter(data))
        except (TypeError, ValueError):
            raise InvalidParam(f"the items of {name} must be ints from 0 to 255") from None
    raise InvalidParam(f"{name} must be a bytes-like object, got {type(data).__name__}")


def buffer_size(data: Buffer, name: str) -> int:
    """Return the size of a buffer in bytes. This can differ from `len`, which counts items.

    Raises:
        InvalidParam: `data` is not a buffer. The error message uses `name` to refer to the argument.
    """
    try:
        return memoryview(data).nbytes
    except TypeError:
        raise InvalidParam(f"{name} must be a bytes-like object, got {type(data).__name__}") from None
