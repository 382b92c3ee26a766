"""Tracks the public interface, so that a release never breaks programs that rely on it.

`released.txt` lists every item that has been released. Run `python -m tests.surface` once per release to add
the items from the current checkout.
"""

from __future__ import annotations

import re
from pathlib import Path

from .compare import signatures
from .items import surface

_PYTHON_NAME = re.compile(r"\w+(\.\w+)+")

RELEASED = Path(__file__).with_name("released.txt")


def released() -> dict[str, str]:
    """Every released item, with its parameters."""
    return signatures(RELEASED.read_text(encoding="utf-8"))


def present() -> dict[str, str]:
    """Return every item in this checkout. A released name counts as present if it can still be imported."""
    names = [name.removeprefix("await ") for name in released()]
    return signatures("\n".join(surface(name for name in names if _PYTHON_NAME.fullmatch(name))))
