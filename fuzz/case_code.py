"""Convert a case to Python code, and back.

Stored data: `evaluate` must run the failure files of every release. `tests/fuzz/stored/` has examples.
"""

from __future__ import annotations

import enum
import math
import re
import struct
import sys
from types import SimpleNamespace
from typing import Any, Final

from hypothesis.vendor.pretty import RepresentationPrinter

from votequorum_ipc.strategies import cases
from votequorum_ipc.strategies.printing import is_long_integer_sequence

from .target import Target

IMPORT: Final = "from votequorum_ipc.strategies.cases import *"

_LEGACY_IMPORT: Final = re.compile(r"^from (votequorum_ipc\.fuzzing|fuzz)\.cases import \*$", re.MULTILINE)
"""The import line in files written by older releases."""

_LEGACY_NAMES: Final = {"Event": cases.SendEvent}

_FLOAT_NAMES: Final = {"inf": math.inf, "nan": math.nan, "math": math, "struct": struct}
"""The names with which hypothesis prints floats that aren't finite."""

_MAX_PLAIN_SIZE: Final = 200
"""Smaller integers and strings, in bytes, bypass hypothesis's slow dispatch. A huge integer has no `repr`."""


class NotReplayable(Exception):
    """The code of a case can't be evaluated."""


class _Printer(RepresentationPrinter):
    """Prints code that `evaluate` can run."""

    def pretty(self, obj: object, **options: Any) -> None:
        kind = type(obj)
        if kind in (int, str) and sys.getsizeof(obj) < _MAX_PLAIN_SIZE:
            self.text(repr(obj))
            return
        if getattr(cases, kind.__name__, kind) is not kind:
            # `IMPORT` hides the target's own class, as with `Read` or `Close`.
            self.text("target_module.")
        if isinstance(obj, enum.Enum) and repr(obj).startswith("<") and not hasattr(obj, "_repr_pretty_"):
            self.text(_enum_code(obj))
        elif is_long_integer_sequence(obj):
            self.text(repr(obj))
        else:
            super().pretty(obj, **options)

    def repr_call(self, func_name: str, args: Any, kwargs: Any, **options: Any) -> None:
        # hypothesis would print a message's fields twice, the first time to see whether they fit on a line.
        if any(type(argument) is dict and len(repr(argument)) > self.max_width for argument in args):
            options["force_split"] = True
        super().repr_call(func_name, args, kwargs, **options)


def _enum_code(member: enum.Enum) -> str:
    """hypothesis prints an `IntEnum` or `IntFlag` in angle brackets."""
    class_name = type(member).__name__
    # A combination of flags is named "A|B", and the empty one has no name.
    if member.name and member.name.isidentifier():
        return f"{class_name}.{member.name}"
    return f"{class_name}({member.value!r})"


def as_code(case: Any) -> str:
    """Return an expression for a case."""
    printer = _Printer()
    printer.max_seq_length = 0  # By default, a sequence is truncated after 1,000 items.
    printer.pretty(case)
    return _escaped(printer.getvalue())


def evaluate(source: str, target: Target) -> dict[str, Any]:
    """Run the code of a failure file, and return its globals. Raise `NotReplayable` if that fails."""
    names = {**_LEGACY_NAMES, **_FLOAT_NAMES, **target.names}
    names["target_module"] = SimpleNamespace(**target.names)
    try:
        exec(_LEGACY_IMPORT.sub(IMPORT, _escaped(source)), names)
    except Exception as error:
        raise NotReplayable(
            f"cannot replay this case, because its code raises {type(error).__name__}: {error}"
        ) from error
    return names


def rebuild(code: str, target: Target) -> Any:
    """Return a new copy of a case, from the result of `as_code`. Raise `NotReplayable` if that fails."""
    return evaluate(f"{IMPORT}\nCASE = {code}", target)["CASE"]


def can_rebuild(code: str, target: Target) -> bool:
    """Return whether the code describes its case. For example, that of `st.data()` doesn't."""
    try:
        rebuild(code, target)
    except NotReplayable:
        return False
    return True


def _escaped(text: str) -> str:
    """Escape NULs and surrogates, which Python rejects even in a comment."""
    return text.replace("\0", r"\x00").encode(errors="backslashreplace").decode()
