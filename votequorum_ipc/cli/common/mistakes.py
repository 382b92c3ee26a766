"""Warnings about likely mistakes in the options of long-running commands.

They aren't usage errors, because a service that an earlier release accepted must still start.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Final, TypeVar

import click

from .output import LossyOutput

T = TypeVar("T")

_QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*\"""", re.DOTALL)
_OPERATOR: Final = re.compile(r"&&|\|\|?|;")
_VARIABLE: Final = re.compile(r"\$\{?(QDEVICE|QUORUM)_\w+\}?")


def last_value(context: click.Context, option: click.Parameter, values: Sequence[T]) -> T | None:
    """Return the last value of an option with `multiple=True`, and warn if that discards another one."""
    if not values:
        return None
    if len(set(values)) > 1 and not context.resilient_parsing:
        LossyOutput().error(f"warning: {option.opts[0]} is repeated, but only its last value is used")
    return values[-1]


def warn_about_shell_syntax(command_line: str) -> None:
    """Warn if a valid command line that runs without a shell seems to need one."""
    found = _OPERATOR.findall(_QUOTED.sub("", command_line))
    found += [word for word in shlex.split(command_line) if _VARIABLE.fullmatch(word)]
    if found:
        LossyOutput().error(f"warning: without --shell, {found[0]!r} is plain text in: {command_line}")
