"""Access to a library that the program imports, and that we must not import ourselves."""

from __future__ import annotations

import sys
from types import ModuleType
from typing import Any


class BorrowedModule:
    """A proxy for a module in `sys.modules`, which must have been imported before an attribute is read."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._module: ModuleType | None = None

    def __getattr__(self, attribute: str) -> Any:
        # At exit, Python empties `sys.modules` before it destroys the tasks that are still pending.
        self._module = sys.modules.get(self._name, self._module)
        if self._module is None:
            raise AttributeError(f"{self._name} has not been imported")
        value = getattr(self._module, attribute)
        setattr(self, attribute, value)  # later reads are ordinary attribute lookups
        return value
