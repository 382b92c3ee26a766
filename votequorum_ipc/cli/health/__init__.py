"""`votequorum-ipc health`: a monitoring plugin for Nagios, Icinga and compatible systems.

The output and exit status follow https://www.monitoring-plugins.org/doc/guidelines.html. In particular, usage
errors and internal errors are reported as UNKNOWN.
"""

from __future__ import annotations

import sys
from contextlib import aclosing
from dataclasses import replace
from typing import Any, NoReturn

import click

from ..._runtime.backend import current_time, move_on_after
from ...errors import CsError
from ...node._following.delivery import is_stalled
from ...node.overview import Overview, observe_once
from ...node.services import Services
from ..common import options, print_json_result, printable, run_without_loop, timeout_option
from .figures import FIGURES as FIGURES
from .ranges import allows
from .verdict import Health as Health
from .verdict import HealthState as HealthState
from .verdict import judged as judged


def _parse_threshold(argument: str) -> tuple[str, str]:
    """Parse METRIC=RANGE."""
    figure, _, text = argument.partition("=")
    if figure not in FIGURES:
        raise click.BadParameter(f"unknown metric {figure!r}; choose from {', '.join(FIGURES)}")
    try:
        allows(text, 0)
    except ValueError as error:
        raise click.BadParameter(f"{figure}: {error}") from None
    return figure, text


def _parse_warning_threshold(argument: str) -> tuple[str, str]:
    """Parse METRIC=RANGE. An empty RANGE disables the metric's default threshold.

    Only `--warning` accepts an empty range. `--critical` has no defaults to disable, so an empty range there
    must be a mistake, such as an unset shell variable.
    """
    figure, equals, text = argument.partition("=")
    if figure in FIGURES and equals and not text:
        return figure, ""
    return _parse_threshold(argument)


class _PluginCommand(click.Command):
    """A command that reports usage errors, the help and unexpected exceptions as UNKNOWN."""

    def make_context(self, *args: Any, **kwargs: Any) -> click.Context:
        try:
            return super().make_context(*args, **kwargs)
        except click.UsageError as error:
            _exit_unknown(error.format_message())
        except click.exceptions.Exit:
            sys.exit(HealthState.UNKNOWN)  # After the help. `-h node1` must not look like a passed check.

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except click.exceptions.Exit:
            raise
        except Exception as error:
            _exit_unknown(f"{type(error).__name__}: {error}")


def _exit_unknown(reason: str) -> NoReturn:
    click.echo(printable(Health(HealthState.UNKNOWN, [reason]).line()))
    sys.exit(HealthState.UNKNOWN)


@click.command("health", cls=_PluginCommand)
@click.option(
    "-w",
    "--warning",
    metavar="METRIC=RANGE",
    type=_parse_warning_threshold,
    multiple=True,
    help="Report WARNING if METRIC is outside RANGE (for example, 'margin=2:' or 'latency=20'). "
    f"An empty RANGE disables the default threshold. METRIC is one of: {', '.join(FIGURES)}.",
)
@click.option(
    "-c",
    "--critical",
    metavar="METRIC=RANGE",
    type=_parse_threshold,
    multiple=True,
    help="Report CRITICAL if METRIC is outside RANGE, which must not be empty.",
)
@click.option(
    "--critical-if-down",
    is_flag=True,
    help="Report CRITICAL instead of UNKNOWN if corosync is not running or not responding.",
)
@click.option(
    "--off",
    metavar="NODE",
    multiple=True,
    help="Do not warn that NODE (an id or a name) is missing or that its links are down. May be repeated. "
    "A margin of 0 still causes a warning, unless you also pass '-w margin='.",
)
@timeout_option
@options
@click.pass_context
def command(
    context: click.Context,
    warning: tuple[tuple[str, str], ...],
    critical: tuple[tuple[str, str], ...],
    critical_if_down: bool,
    off: tuple[str, ...],
    timeout: float,
    as_json: bool,
    address: str | None,
) -> None:
    """Check cluster health (a Nagios-compatible plugin).

    The state is CRITICAL if there is no quorum, and UNKNOWN if the quorum state cannot be determined. It is
    WARNING if one more failure would cause a loss of quorum, a node is missing, a link is down, the links
    disagree with the membership, the ring delivers no messages, the quorum device is not voting, or the
    configuration looks wrong.

    Exit status: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN.
    """
    overview = run_without_loop(_read_overview(address, timeout), as_json=as_json)
    state_if_down = HealthState.CRITICAL if critical_if_down else HealthState.UNKNOWN
    health = judged(overview, {**FIGURES, **dict(warning)}, dict(critical), state_if_down, off)
    health = _note_unused_thresholds(health, "--warning", dict(warning))
    health = _note_unused_thresholds(health, "--critical", dict(critical))
    if as_json:
        print_json_result(health.as_json())
    else:
        click.echo(printable(health.line()))
    context.exit(health.state)


def _note_unused_thresholds(health: Health, option: str, ranges: dict[str, str]) -> Health:
    """Name the user's thresholds for metrics that don't apply to this node."""
    unused = [name for name, text in ranges.items() if text and name not in health.figures]
    if not unused or health.error is not None:
        return health
    note = f"not measured, so {option} has no effect: {', '.join(unused)}"
    return replace(health, sentences=[*health.sentences, note])


async def _read_overview(address: str | None, timeout: float) -> Overview:
    deadline = current_time() + timeout
    try:
        overview = await observe_once(address, timeout, with_versions=True)
    except CsError as error:
        return Overview(None, errors={"quorum": error})
    if overview.status is not None and overview.status.device:
        from ...qdevice.failure import with_device_failure  # imported here because few clusters need it

        overview = with_device_failure(overview, address)
    # A join involves every node, so we spare a ring that has never had to retransmit.
    totem = overview.statistics and overview.statistics.totem
    if overview.status is not None and totem and totem.mcast_retx:
        async with aclosing(Services(address)) as services:
            with move_on_after(deadline - current_time()):
                return replace(overview, is_stalled=await is_stalled(services, totem.mcast_retx))
    return overview
