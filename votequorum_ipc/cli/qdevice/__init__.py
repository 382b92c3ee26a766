"""`votequorum-ipc qdevice`: run, inspect or unregister a quorum device."""

from __future__ import annotations

import click

from ..common import Subcommands


@click.group("qdevice", cls=Subcommands, package=__package__, names=("run", "status", "unregister"))
def command() -> None:
    """Run or manage a quorum device: an extra vote that is cast while your commands succeed."""
