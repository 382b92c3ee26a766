"""Access to standard library functions that gevent or eventlet have replaced or removed."""

from __future__ import annotations

import contextlib
import sys
from types import ModuleType
from typing import Any


def original(module: ModuleType, name: str) -> Any:
    """Return an attribute of a standard library module as it was before monkey patching.

    We don't import gevent or eventlet here. If the program has patched anything, it has already imported the
    module that did the patching.
    """
    # AttributeError means that the patcher is not loaded, or that another thread is still importing it.
    with contextlib.suppress(AttributeError):
        monkey: Any = sys.modules.get("gevent.monkey")
        if monkey.is_module_patched(module.__name__):
            return monkey.get_original(module.__name__, name)
    with contextlib.suppress(AttributeError):
        patcher: Any = sys.modules.get("eventlet.patcher")
        return getattr(patcher.original(module.__name__), name)
    return getattr(module, name)
