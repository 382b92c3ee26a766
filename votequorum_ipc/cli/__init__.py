"""The command `votequorum-ipc`: one module for each subcommand, listed in the table in `app`.

Strategy: a subcommand is imported when it is run, and imports what it needs only when it needs it, so that
the command starts fast. `common` has what subcommands share. `node.json_values` makes what programs read,
`common.tables` what people read, and `node.notices` both for changes.
"""

from __future__ import annotations

import gc
import io
import os
import sys
from importlib.util import find_spec
from typing import NoReturn

from .._process.inherited import take_signals_back


def main() -> None:
    """Run the command, and end the process with its exit code."""
    _open_streams()
    take_signals_back()
    if any(find_spec(package) is None for package in ("click", "rich")):
        _give_up("votequorum-ipc needs click and rich: pip install click rich")
    # Imports make no garbage, and each collection would examine everything that they have made so far.
    gc.disable()
    from .app import app

    try:
        app(prog_name="votequorum-ipc")
    except OSError as error:
        # Otherwise the interpreter would try to write the rest at its end, fail again, and print a traceback.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        _give_up(f"votequorum-ipc: {error}" + ": can its output be written?" * (error.filename is None))


def _open_streams() -> None:
    """Replace closed streams by /dev/null, and write characters that the locale does not have as escapes.

    Otherwise the next file to be opened would get the number of the closed stream.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))  # noqa: PTH123, SIM115 - until the end
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")


def _give_up(text: str) -> NoReturn:
    """End with a message; `health` ends as a monitoring plugin does."""
    print(text, file=sys.stderr)
    if sys.argv[1:2] == ["health"]:
        print(f"QUORUM UNKNOWN - {text}")
        sys.exit(3)
    sys.exit(1)
