"""The machine, and the versions of the measured software."""

from __future__ import annotations

import ctypes
import importlib.metadata
import platform
import re
import subprocess
from pathlib import Path


def description() -> str:
    """Return the line that follows the table."""
    processor = re.search(
        r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(encoding="utf-8"), re.MULTILINE
    )
    corosync = subprocess.run(["corosync", "-v"], capture_output=True, text=True, check=True).stdout
    version = re.search(r"version '([^']*)'", corosync)
    libqb = ctypes.c_char_p.in_dll(ctypes.CDLL("libqb.so.100"), "qb_ver_str").value or b"unknown"
    return (
        f"{processor[1] if processor else platform.machine()}, on one CPU; "
        f"Python {platform.python_version()}, trio {importlib.metadata.version('trio')}, "
        f"corosync {version[1] if version else 'unknown'}, libqb {libqb.decode()}."
    )
