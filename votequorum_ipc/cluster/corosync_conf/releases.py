"""Differences in how corosync releases parse corosync.conf.

Apart from the differences listed here, we apply the rules of 3.1.7 to every release. That includes the
default token timeout of 3000 ms, although it was 1000 ms before 3.1.0.

Based on exec/coroparse.c and exec/totemconfig.c of 3.1.7, 3.1.10 and the main branch as of August 2026.
"""

from __future__ import annotations

from typing import Final

Release = tuple[int, ...]
"""A version number, such as (3, 1, 7)."""

REFERENCE: Final[Release] = (3, 1, 7)
"""The release whose rules apply by default."""

_LATEST: Final[Release] = (3, 1, 10)

MAIN: Final[Release] = (3, 2)
"""corosync 3.2.0. Its rules also apply to later releases, and to corosync's main branch."""

NO_BREAK_SPACE: Final[Release] = (3, 1, 8)
"""The first release that treats the byte 0xA0 as whitespace."""

STRICT_PING_TIMERS: Final[Release] = (3, 1, 8)
"""The first release that exits at startup if knet rejects a link's ping timers."""

FLAT_SECTIONS: Final[Release] = (3, 1, 10)
"""The first release with the reworked parser.

It keeps the keys of a subsection apart from those of the enclosing section, and rejects subsections inside
`uidgid` and `member`. It also rejects empty key names, supports `totem.ip_dscp`, and ignores `totem.rrp_*`.
"""

ENCRYPTED: Final[Release] = MAIN
"""The first release that requires knet and encryption. The requirements can be disabled at build time."""

CIPHERS_FROM_KNET: Final[Release] = MAIN
"""The first release that accepts every cipher name that knet lists."""


def release(text: str) -> Release:
    """Parse a version such as "3.1.9" or "main". Raises `ValueError` if it is invalid."""
    if text == "main":
        return MAIN
    version = tuple(map(int, text.split(".")))
    if version > _LATEST:
        return MAIN
    return version
