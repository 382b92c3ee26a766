"""Lets a program go on when the package is upgraded under it.

After an upgrade the files are gone, or are another version's. So a program that runs for long imports early
what is otherwise imported when it is first used.
"""

from __future__ import annotations

import contextlib
from importlib import import_module

from .. import types
from .backend import current
from .opening import TRANSPORTS


def survive_upgrades() -> None:
    """Import everything with which a client may have to connect again and to tell what has changed."""
    for name in types.__all__:
        getattr(types, name)
    with contextlib.suppress(RuntimeError):  # no event loop runs yet
        current()
    for module in ("random", *(f"{__package__}.{transport}" for transport in TRANSPORTS.values())):
        import_module(module)
