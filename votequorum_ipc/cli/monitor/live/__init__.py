"""Checks the prerequisites of `votequorum-ipc monitor --live`, and launches the dashboard.

`timeline` records the history, `freshness` decides whether a view is recent enough to display, and `outlook`
predicts the effect of a node failure. `panes` renders all of these as text. Only `app` imports textual, so
the other modules can be tested without a terminal.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Mapping
from importlib.util import find_spec

import click

from ...._util.extras import missing_package
from ....node.overview import Observer
from ....node.watch import EagerWatcher
from ...common import exit_with_error


def run_live(
    timeout: float, address: str | None, *, live: bool, demo: bool, others: Mapping[str, object]
) -> None:
    """Show the full-screen dashboard until the user quits.

    Args:
        timeout: The value of `--patience`.
        address: The value of `--address`.
        live: Whether `--live` was given.
        demo: Whether `--demo` was given.
        others: Maps each option that conflicts with `--live` to its value, which is falsy if it wasn't given.
    """
    if not live:
        raise click.UsageError("--demo requires --live; for a plain-text demo, run 'votequorum-ipc demo'")
    for option, value in others.items():
        if value:
            raise click.UsageError(f"{option} cannot be combined with --live")
    if demo and address:
        raise click.UsageError("--address cannot be combined with --demo")
    _check_terminal()
    if find_spec("textual") is None:
        exit_with_error(missing_package("monitor --live", "textual", extra="live"))

    # Import these lazily, because they pull in textual and trio.
    from .app import LiveApp, run_on_terminal
    from .demo import demo_cluster, scenes

    with contextlib.ExitStack() as stack:
        demo_scenes = None
        if demo:
            cluster = stack.enter_context(demo_cluster())
            address = cluster.address(1)
            demo_scenes = scenes(cluster)
        observer = Observer(watcher=EagerWatcher(address, patience=timeout))
        sys.exit(run_on_terminal(LiveApp(observer, timeout=timeout, scenes=demo_scenes)))


def _check_terminal() -> None:
    # textual draws on stderr, so that must be a terminal too.
    if not all(stream.isatty() for stream in (sys.stdin, sys.stdout, sys.stderr)):
        raise click.UsageError(
            "--live requires a terminal on stdin, stdout and stderr; to redirect the output, run 'monitor' "
            "without --live"
        )
    if os.environ.get("TERM", "dumb") == "dumb":
        raise click.UsageError(
            "--live requires a terminal with cursor addressing, but TERM is unset or 'dumb'; try setting "
            "TERM=xterm, or run 'monitor' without --live"
        )
