"""Run `python -m fuzz` in this process."""

from typing import Any

import click
from click.testing import CliRunner

from fuzz import __main__ as command


def run(*arguments: str) -> Any:
    """Call the command's `main` function, and return click's result with the exit status and output."""

    @click.command(context_settings={"ignore_unknown_options": True})
    @click.argument("words", nargs=-1, type=click.UNPROCESSED)
    def invoked(words: tuple[str, ...]) -> None:
        command.main(list(words))

    return CliRunner().invoke(invoked, arguments)
