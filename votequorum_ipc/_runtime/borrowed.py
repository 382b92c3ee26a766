"""Access to a library that the program imports, and that we must not import ourselves."""

from __future__ import annotations

import sys
from typing import Any


class BorrowedModule:
    """A proxy for a module in `sys.modules`, which must have been imported before an attribute is read."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> Any:
        if self._name not in sys.modules:
            raise AttributeError(f"{self._name} has not been imported")
        value = getattr(sys.modules[self._name], attribute)
        setattr(self, attribute, value)  # later reads are ordinary attribute lookups
        return value
