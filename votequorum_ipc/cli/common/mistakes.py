"""Warnings about likely mistakes in the options of long-running commands.

They aren't usage errors, because a service that an earlier release accepted must still start.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any, Final

import click
from click.core import ParameterSource

from .output import LossyOutput

_QUOTED: Final = re.compile(r"""\\[^\n]|'[^']*'|"(?:\\.|[^"\\])*\"""", re.DOTALL)

_SHELL_SYNTAX: Final = re.compile(r"&&|&(?!\S)|\|\|?|[;\n<>`]|\$\(|\$\{?\w+\}?")
"""Operators and expansions. A single & inside a word is more likely part of a URL."""

_QUOTED_EXPANSION: Final = re.compile(r'"[^\s\\]*?(\$\(|\$\{?[A-Za-z_]\w*\}?(?=\S*\Z))')
"""An expansion in double quotes, unless the string looks like a script, as in `sh -c "test $A = 1"`."""


class SingleOption(click.Option):
    """An option that users may expect to be repeatable. Warns if that discards a value.

    Unlike with `multiple=True`, the discarded values don't have to be valid.
    """

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        parser.add_option(obj=self, opts=self.opts, dest=self.name, action="append")

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        if self.name in opts:
            values = opts[self.name]
            if len(set(values)) > 1 and not ctx.resilient_parsing:
                LossyOutput().error(f"warning: {self.opts[0]} is repeated, but only its last value is used")
            opts = {**opts, self.name: values[-1]}
        return super().handle_parse_result(ctx, opts, args)


def warn_if_passed(flags: Collection[str], condition: str) -> None:
    """Warn that those of `flags` that the user passed have no effect, for example "with --once"."""
    context = click.get_current_context()
    for param in context.command.params:
        flag = param.opts[-1]
        if flag in flags and context.get_parameter_source(str(param.name)) is ParameterSource.COMMANDLINE:
            LossyOutput().error(f"warning: {flag} has no effect {condition}")


def warn_about_shell_syntax(command_line: str) -> None:
    """Warn if a valid command line that runs without a shell seems to need one."""
    found = _SHELL_SYNTAX.findall(_QUOTED.sub("''", command_line).strip())
    for quoted in _QUOTED.findall(command_line):
        if expansion := _QUOTED_EXPANSION.match(quoted):
            found.append(expansion[1])
    if found:
        LossyOutput().error(f"warning: without --shell, {found[0]!r} is plain text in: {command_line}")
