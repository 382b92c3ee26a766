"""Checks that this package's shared-memory layouts are valid on the current platform."""

from __future__ import annotations

import os
import struct
import sys
from typing import Final

from ..errors import NotSupported

MACHINE: Final = os.uname().machine

_FUTEX_NUMBERS: Final = {
    "x86_64": 202,
    "aarch64": 98,
    "ppc64": 221,
    "ppc64le": 221,
    "s390x": 238,
    "riscv64": 98,
    "loongarch64": 98,
}
"""The futex system call number for each architecture, from the kernel's syscall tables."""


def check_platform() -> None:
    """Raise `NotSupported` unless libqb's structs have the layout that we expect on this platform."""
    if sys.platform != "linux":
        raise NotSupported(f"unsupported platform {sys.platform}: only Linux is supported")
    bits = struct.calcsize("P") * 8
    if bits != 64:
        raise NotSupported(
            f"{bits}-bit Python (on {MACHINE}) is not supported, regardless of qb_ipc_type; both Python and "
            "corosync must be 64-bit"
        )
    if MACHINE not in _FUTEX_NUMBERS:
        raise NotSupported(f"unsupported architecture {MACHINE}; supported: {', '.join(_FUTEX_NUMBERS)}")


def futex_number() -> int:
    """Return the futex system call number for this machine. Call `check_platform` first."""
    return _FUTEX_NUMBERS[MACHINE]
