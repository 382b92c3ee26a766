"""`votequorum-ipc qdevice`: run, inspect or unregister a quorum device."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import click

from ..common import Subcommands

if TYPE_CHECKING:
    # Never executed. PyInstaller and similar tools find the subcommands through this import.
    from . import run, status, unregister  # noqa: F401

_COMMANDS: Final = {
    "run": "Run a quorum device that votes while your commands succeed.",
    "status": "Show this node's quorum device and its last vote.",
    "unregister": "Unregister this node's quorum device and withdraw its vote.",
}


@click.group("qdevice", cls=Subcommands, package=__package__, summaries=_COMMANDS)
def command() -> None:
    """Run, inspect or unregister a quorum device.

    The device casts an extra vote for as long as your commands succeed.
    """
