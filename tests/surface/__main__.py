"""Adds this checkout's public items to the recorded ones: `python -m tests.surface`."""

from __future__ import annotations

import sys

from . import RELEASED, present, public, released
from .compare import breaks

# Recording a narrowed signature would hide the break from the tests.
if broken := sorted(breaks(released(), present())):
    sys.exit("\n".join(broken))

lines = [f"{name}{parameters}\n" for name, parameters in sorted((released() | public()).items())]
RELEASED.write_text("".join(lines), encoding="utf-8")
print(f"{RELEASED}: {len(lines)} items")
