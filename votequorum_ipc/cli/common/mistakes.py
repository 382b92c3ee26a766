"""Usage errors for options that would otherwise be ignored."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

import click
from click.core import ParameterSource


class SingleOption(click.Option):
    """An option that users may expect to be repeatable. click would silently keep only its last value."""

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        parser.add_option(obj=self, opts=self.opts, dest=self.name, action="append")

    def handle_parse_result(
        self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]
    ) -> tuple[Any, list[str]]:
        if self.name in opts:
            values = opts[self.name]
            if len(set(values)) > 1 and not ctx.resilient_parsing:
                ctx.fail(f"{self.opts[0]} can only be given once")
            opts = {**opts, self.name: values[-1]}
        return super().handle_parse_result(ctx, opts, args)


def reject_if_passed(flags: Collection[str], condition: str) -> None:
    """Raise `click.UsageError` if one of `flags` was passed. `condition` is a phrase like "with --once"."""
    context = click.get_current_context()
    for param in context.command.params:
        flag = param.opts[-1]
        if flag in flags and context.get_parameter_source(str(param.name)) is ParameterSource.COMMANDLINE:
            context.fail(f"{flag} cannot be used {condition}")
