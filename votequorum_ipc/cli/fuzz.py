"""`votequorum-ipc fuzz`: a legacy alias for `python -m fuzz`. It works only in a source checkout."""

from __future__ import annotations

import runpy
import sys
from pathlib import Path

import click

_CHECKOUT = Path(__file__).parents[2]


@click.command("fuzz", add_help_option=False, context_settings={"ignore_unknown_options": True})
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def command(arguments: tuple[str, ...]) -> None:
    """Run a fuzz target. This is an alias for `python -m fuzz`."""
    if not (_CHECKOUT / "fuzz" / "__main__.py").is_file():
        raise click.UsageError("fuzzing requires a source checkout; run 'python -m fuzz' from its root")
    sys.path.insert(0, str(_CHECKOUT))
    sys.argv[1:] = arguments
    runpy.run_module("fuzz", run_name="__main__", alter_sys=True)
