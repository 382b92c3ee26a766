"""Reads a corosync.conf from the file system."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Final

_MAX_MEBIBYTES: Final = 16
"""corosync has no limit, but a file with 384 nodes and 8 links needs less than 1 MiB."""


def read_content(path: Path) -> bytes:
    """Return the content of a file. Raises `OSError` if it is unreadable or too large, as /dev/zero is."""
    limit = _MAX_MEBIBYTES * 2**20
    with path.open("rb") as file:
        content = file.read(limit + 1)
    if len(content) > limit:
        raise OSError(errno.EFBIG, f"the file is too large; the limit is {_MAX_MEBIBYTES} MiB")
    return content
