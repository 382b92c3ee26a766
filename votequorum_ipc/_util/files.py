"""Temporary files that work even if no directory is writable."""

from __future__ import annotations

import os
import tempfile
from typing import IO


def open_anonymous_file(name: str) -> IO[bytes]:
    """Open an anonymous file. We prefer an in-memory file, because that works even if the disk is full."""
    try:
        return os.fdopen(os.memfd_create(name), "w+b")
    except (AttributeError, OSError):  # Python was built without memfd_create, or seccomp denies it.
        return tempfile.TemporaryFile()
