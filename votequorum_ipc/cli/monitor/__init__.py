"""`votequorum-ipc monitor`: the current state, then every change, through restarts of corosync."""

from __future__ import annotations

import errno
import time
from collections.abc import Callable
from functools import partial

import click
import trio

from ..._process.session import SessionCommand
from ...node.notices import STYLES, Notice
from ..common import json_text, options, run, seconds_option, until_interrupted
from ..common.output import LossyOutput
from .hook import KINDS, Hook
from .live import run_live
from .watching import Watching


def _events(text: str) -> frozenset[str]:
    """Return the events that a comma-separated list of kinds stands for."""
    kinds = text.split(",")
    if unknown := [kind for kind in kinds if kind not in KINDS]:
        raise click.BadParameter(f"{unknown[0]!r} is not one of {', '.join(KINDS)}")
    return frozenset().union(*(KINDS[kind] for kind in kinds))


@click.command("monitor")
@seconds_option("--patience", 5.0, "Report quorum as unknown if the daemon does not answer for SECONDS.")
@click.option(
    "--exec",
    "text",
    metavar="COMMAND",
    help="Run COMMAND at the start, for each change, and at the end; never two at once.",
)
@click.option(
    "--on",
    metavar="KIND,...",
    type=_events,
    help=f"For which changes: {', '.join(KINDS)}. All of them by default.",
)
@seconds_option("--exec-timeout", 30.0, "Kill a COMMAND that takes longer.")
@click.option("--shell", is_flag=True, help="Run COMMAND with /bin/sh.")
@click.option(
    "--live",
    is_flag=True,
    help="Show a full screen: votes, nodes, links, and a timeline. It lists its keys; q ends it.",
)
@click.option("--demo", is_flag=True, help="With --live: show a simulated cluster with failures.")
@options
def command(
    patience: float,
    text: str | None,
    on: frozenset[str] | None,
    exec_timeout: float,
    shell: bool,
    live: bool,
    demo: bool,
    as_json: bool,
    address: str | None,
) -> None:
    """Show the current state, then every change, until Ctrl-C or SIGTERM.

    When corosync stops, monitor reports it, and shows the state again once corosync is back. monitor exits,
    with code 1, only if this user is not allowed to ask.

    COMMAND gets the current state in QUORUM_STATE (quorate, not quorate, unknown), the change in
    QUORUM_CHANGE, and both as JSON on its standard input; docs/cli.md lists all variables.
    """
    if live or demo:
        others = {"--exec": text, "--on": on, "--shell": shell, "--json": as_json}
        run_live(patience, address, live=live, demo=demo, others=others)
        return
    if text is None and (on is not None or shell):
        raise click.UsageError("--on and --shell are for --exec COMMAND")
    try:
        hooked = SessionCommand(text, shell=shell) if text is not None else None
    except ValueError as error:
        raise click.UsageError(f"--exec: {error}") from None
    # A command must run whether or not the output is read.
    write = click.echo if hooked is None else LossyOutput().line
    show = partial(_show, write, as_json)
    every = frozenset().union(*KINDS.values())
    hook = None if hooked is None else Hook(hooked, on or every, exec_timeout, report=show)
    run(partial(until_interrupted, partial(monitor, address, patience, show, hook)), as_json=as_json)


def _show(write: Callable[[str], None], as_json: bool, notice: Notice) -> None:
    """Print a notice. While the disk is full it is lost, whole or in part."""
    try:
        write(json_text(notice.line()) if as_json else notice_text(notice))
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise


async def monitor(
    address: str | None, patience: float, show: Callable[[Notice], None], hook: Hook | None
) -> None:
    """Show the state and its changes, and run the hook for them, until cancelled.

    Raises `Access` and `Security`, as waiting would not help.
    """

    def take(notice: Notice) -> None:
        show(notice)
        if hook is not None:
            hook.offer(notice)

    watching = Watching(address, patience, take)
    if hook is None:
        return await watching.run()
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(hook.run, watching.now)
            nursery.start_soon(watching.run)
    finally:
        with trio.CancelScope(shield=True):
            await hook.stop()


def notice_text(notice: Notice) -> str:
    """Return a notice for people: a line with the local time, or the whole state as `status` shows it."""
    from rich.text import Text

    from ..common.tables import rendered, status_text

    if notice.overview is not None:
        return status_text(notice.overview) + "\n"
    now = time.strftime("%Y-%m-%d %H:%M:%S ")
    return rendered([Text.assemble((now, "dim"), (notice.text, STYLES[notice.gravity]))])
