"""Convert between `str` and the byte strings in corosync's messages.

Strings are UTF-8. Invalid bytes become surrogate escapes, as in file names, so every byte string round-trips.
"""

from __future__ import annotations

from ..errors import InvalidParam


def encode_text(text: str, where: str) -> bytes:
    """Encode a string.

    Args:
        text: The string.
        where: The name of the argument or field, for the error message.

    Raises:
        InvalidParam: If `text` is not a `str`, or contains a surrogate that is not an escaped byte.
    """
    if not isinstance(text, str):
        raise InvalidParam(f"{where} must be a str, got {text!r}")
    try:
        return text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError as error:
        raise InvalidParam(f"{where}: {error}") from None


def decode_text(raw: bytes) -> str:
    """Decode the bytes before the first NUL, or all bytes if there is none."""
    return raw.partition(b"\0")[0].decode("utf-8", "surrogateescape")
