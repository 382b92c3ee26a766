"""Bugs that fuzzing found in corosync. README.md lists them, and `corosync_3_1_7` has the reproducers.

Both are only in the repository. In a source distribution, this package knows no bugs.
"""

from __future__ import annotations

import importlib
import pkgutil
import re
from pathlib import Path
from types import ModuleType


def findings(transport: str) -> dict[str, ModuleType]:
    """Return the reproducers that apply to the "shm" or "socket" transport, by name."""
    directory = Path(__file__).with_name("corosync_3_1_7")
    names = [module.name for module in pkgutil.iter_modules([str(directory)])]
    modules = {name: importlib.import_module(f"{__name__}.{directory.name}.{name}") for name in names}
    return {name: module for name, module in modules.items() if transport in module.TRANSPORTS}


def resembled(report: str, transport: str) -> list[str]:
    """Return the names of the known bugs that match a failure report.

    The report describes the failing steps, the signals that the daemon received, and the end of its log. Each
    reproducer has a regular expression, `SIGNS`, which we search for in that text.
    """
    return [name for name, module in findings(transport).items() if re.search(module.SIGNS, report)]
