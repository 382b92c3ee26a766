"""Keep a case that couldn't be shrunk out of its report, by writing it to a file."""

from __future__ import annotations

import hashlib
import re
import warnings
from collections import Counter
from functools import partial
from typing import Final

from .hypothesis_internals import edit_report, format_case, storage_path

_MAX_LINES: Final = 80
"""The longest case that is printed. That is about nine different requests."""

_ARGUMENT: Final = re.compile(
    r"^(    \w+=)(.*?),(?:  # [^\n]*)?$(?=\n    \w+=|\n\))", re.DOTALL | re.MULTILINE
)
"""Matches an argument of the test function in hypothesis's report. Its further lines are indented more."""

_DRAW: Final = re.compile(r"\A(Draw \d+(?: \([^\n]*?\))?: )(.*)", re.DOTALL)
"""Matches the note for a value from `st.data()`, which may have a label."""


def describe_case(case: object) -> str:
    """Return a short Python expression for a case."""
    source = format_case(case)
    return _stored(source, case) or source


def allow_long_cases() -> None:
    """Silence hypothesis's warning about a long case. With `-W error`, that would hide the failure."""
    warnings.filterwarnings("ignore", "Generating overly large repr")


def shorten_report(case: object) -> None:
    """Shorten the values in the report that hypothesis is preparing for the running case."""

    def shorten(value: re.Match[str], separator: str = "") -> str:
        name, source = value.groups()
        if expression := _stored(source, case, separator):
            return name + expression
        return value[0]

    edit_report(partial(_ARGUMENT.sub, partial(shorten, separator=",")))
    edit_report(partial(_DRAW.sub, shorten))


def _stored(source: str, case: object, separator: str = "") -> str | None:
    """Write a long expression to a file, and return one that loads it. Return None to print it instead."""
    if len(source.splitlines()) <= _MAX_LINES:
        return None
    module = f"from votequorum_ipc.strategies.cases import *\n\nCASE = {source}\n".encode()
    path = storage_path("counterexamples") / f"{hashlib.sha256(module).hexdigest()[:12]}.py"
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(module)
    except OSError:
        return None
    # The case refers to a declared service by the name of the test's variable.
    return f"runpy.run_path({str(path)!r}, globals())['CASE']{separator}  # {_summary(case)}"


def _summary(case: object) -> str:
    if not isinstance(case, tuple | list):
        return "too long to print"
    counts = Counter(type(step).__name__ for step in case)
    return "too long to print: " + ", ".join(f"{count} x {name}" for name, count in counts.most_common())
