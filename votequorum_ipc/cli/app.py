"""The top-level click group and its table of subcommands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import click

from .. import __version__
from .common import Subcommands

if TYPE_CHECKING:
    # Never executed. PyInstaller and similar tools find the subcommands through this import.
    from . import (  # noqa: F401
        check,
        cmap,
        decode,
        demo,
        exporter,
        health,
        holder,
        links,
        monitor,
        qdevice,
        run,
        serve,
        setexpected,
        setvotes,
        status,
        trace,
    )

COMMANDS: Final = {
    "status": "Show quorum state, votes and members.",
    "monitor": "Show the current state, then every change.",
    "links": "Show the state of this node's knet links.",
    "health": "Check cluster health (a Nagios-compatible plugin).",
    "exporter": "Serve this node's corosync metrics to Prometheus.",
    "setexpected": "Set the cluster's expected votes.",
    "setvotes": "Set a node's vote count.",
    "qdevice": "Run, inspect or unregister a quorum device.",
    "cmap": "Read, modify and track corosync's cmap keys.",
    "trace": "Trace the messages between corosync and its clients.",
    "decode": "Decode messages in hex dumps or gdb/strace output.",
    "check": "Check which failures a configuration can tolerate.",
    "run": "Run a command only while this node is quorate.",
    "holder": "Show which node holds a lock.",
    "serve": "Run a simulated cluster, for development without corosync.",
    "demo": "Take a short tour of the library on a simulated cluster.",
}
"""The subcommands and their summaries, in the order in which `--help` lists them."""


@click.group(
    cls=Subcommands,
    package=__package__,
    summaries=COMMANDS,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__)
def app() -> None:
    """Query, monitor and change the quorum state of a corosync cluster.

    Exit status: 0 on success (or if quorate), 1 on error, 2 if not quorate, 64 on a usage error.
    """
