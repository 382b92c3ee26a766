"""Our subclasses of `click.Group`.

They import subcommands lazily, suggest corrections for typos, and exit with status 64 on a usage error.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from importlib import import_module
from typing import Any

import click


@contextlib.contextmanager
def _usage_exit_status() -> Iterator[None]:
    """Make usage errors exit with EX_USAGE. click's default is 2, which we use for "not quorate"."""
    try:
        yield
    except click.UsageError as error:
        # Set this on the instance, because other code in the process may rely on the class's default.
        error.exit_code = os.EX_USAGE  # type: ignore[misc, unused-ignore]
        raise


class CommandGroup(click.Group):
    """A group that exits with status 64 on usage errors, and suggests corrections for mistyped commands."""

    def make_context(self, *args: Any, **kwargs: Any) -> click.Context:
        with _usage_exit_status():
            return super().make_context(*args, **kwargs)

    def invoke(self, ctx: click.Context) -> Any:
        with _usage_exit_status():
            return super().invoke(ctx)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        # We can't rely on click's own suggestions. They were added in click 8.4, and they only cover commands
        # that have already been imported.
        name = args[0]
        if not ctx.resilient_parsing and self.get_command(ctx, name) is None:
            matches = get_close_matches(name, self.list_commands(ctx), n=1)
            if matches:
                ctx.fail(f"No such command {name!r}. Did you mean {matches[0]!r}?")
        return super().resolve_command(ctx, args)


class Subcommands(CommandGroup):
    """A group that imports each subcommand on first use.

    Args:
        package: The package that contains one module per subcommand. Each module defines `command`.
        summaries: The one-line summary of each subcommand, so that `--help` doesn't have to import the
            modules.
    """

    def __init__(self, *args: Any, package: str, summaries: Mapping[str, str], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._package = package
        self._summaries = summaries

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self._summaries)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self._summaries:
            return None
        command: click.Command = import_module(f"{self._package}.{cmd_name}").command
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl(list(self._summaries.items()))
