"""Support for upgrading this package while a program that uses it is still running.

After an upgrade, the package's files may be missing or may belong to a different version, so a lazy import
could fail. The clients only import one module lazily: the backend for the event loop.
"""

from __future__ import annotations

import contextlib

from .backend import current


def survive_upgrades() -> None:
    """Import the current event loop's backend now, in case a package upgrade later replaces our files."""
    with contextlib.suppress(RuntimeError):  # no event loop is running
        current()
