"""Aliases for modules that have moved, so that programs that import the old names keep working.

This directory is on the `__path__` of `votequorum_ipc`, so `import votequorum_ipc.watch` finds `watch.py`
here. Each module re-exports the names of its replacement.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    # PyInstaller doesn't follow `__path__`, so it needs these imports to find the modules. They never run.
    from . import (
        attack,
        changes,
        commands,
        explain,
        follow,
        links,
        margin,
        nodelist,
        overview,
        sessions,
        sockets,
        status,
        watch,
    )
    from .commands import session
