"""Keeps long-running programs working when the package is upgraded underneath them.

After an upgrade, the package's files are missing or belong to another version, so a lazy import would fail.
The event loop's backend is the only module that a client imports lazily.
"""

from __future__ import annotations

import contextlib

from .backend import current


def survive_upgrades() -> None:
    """Import the backend of the running event loop now, instead of on first use."""
    with contextlib.suppress(RuntimeError):  # no event loop is running
        current()
