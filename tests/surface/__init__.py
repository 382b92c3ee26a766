"""Tracks the public interface, so that a release never breaks a program by accident.

`released.txt` lists the items that the manual shows or has shown. Run `python -m tests.surface` to add the
new items from the current checkout.
"""

from __future__ import annotations

import functools
import re
from pathlib import Path

from .compare import signatures
from .items import names, surface

_PYTHON_NAME = re.compile(r"\w+(\.\w+)+")

RELEASED = Path(__file__).with_name("released.txt")


def released() -> dict[str, str]:
    """Every released item, with its parameters."""
    return signatures(RELEASED.read_text(encoding="utf-8"))


@functools.cache
def public() -> dict[str, str]:
    """Every public item in this checkout, with its parameters."""
    return signatures("\n".join(surface()))


def present() -> dict[str, str]:
    """Return the public items, and the released names that are no longer listed but can still be imported."""
    paths = [name.removeprefix("await ") for name in released()]
    importable = names(path for path in paths if _PYTHON_NAME.fullmatch(path))
    return signatures("\n".join(importable)) | public()
