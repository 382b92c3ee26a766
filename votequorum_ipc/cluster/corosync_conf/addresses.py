"""Address parsing that matches corosync's, except that we don't resolve host names.

This follows corosync 3.1.7's `totemip_parse` (exec/totemip.c), which calls getaddrinfo.
"""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple

_HOST_NAME: Final = re.compile(r"[\w.-]+")
"""Anything that could be a host name in DNS or in /etc/hosts."""

_NUMBER: Final = re.compile(r"[0-9]+|0[xX][0-9a-fA-F]*")

_ADDRESS_SIZES: Final = {"ipv4": 4, "ipv6": 16}


class TotemAddress(NamedTuple):
    text: str
    """The address as written in the file."""
    raw: bytes
    """The packed IP address. Empty for a host name."""

    @property
    def is_multicast(self) -> bool:
        if len(self.raw) == _ADDRESS_SIZES["ipv6"]:
            return self.raw[:1] == b"\xff"
        return b"\xe0" <= self.raw[:1] < b"\xf0"


@lru_cache(maxsize=1024)  # Several rules parse the same addresses.
def parse_address(text: str, ip_version: str = "") -> TotemAddress | None:
    """Parse an IP address or a host name. Return None if it is invalid for `ip_version`."""
    raw = _pack(text)
    if raw:
        if len(raw) != _ADDRESS_SIZES.get(ip_version, len(raw)):
            return None
        return TotemAddress(text, raw)
    # If the last label is a number, this is a mistyped IPv4 address rather than a host name.
    last_label = text.removesuffix(".").rpartition(".")[2]
    if _HOST_NAME.fullmatch(text) and not _NUMBER.fullmatch(last_label):
        return TotemAddress(text, b"")
    return None


def _pack(text: str) -> bytes:
    """Return the packed form of a numeric address, or b"" if `text` is not one."""
    if re.search(r"\s", text):
        return b""
    # Both functions raise ValueError for input that is not valid UTF-8.
    with suppress(OSError, ValueError):
        # Like getaddrinfo, inet_aton accepts short forms such as "10.1" and octal numbers such as
        # "010.0.0.1". The ipaddress module would reject both.
        return socket.inet_aton(text)
    with suppress(OSError, ValueError):
        return socket.inet_pton(socket.AF_INET6, text.partition("%")[0])
    return b""
