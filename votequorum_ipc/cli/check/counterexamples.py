"""`check --replay`, `--vqsim` and `--confirm`: replay, export and verify counterexamples."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

import click

from ...check import Reachability, Report, Story, replay
from ...check._configuration.descriptions import format_nodeids
from ...check._vqsim.process import run_vqsim, why_unavailable
from ...check._vqsim.script import needs_operator, script, with_short_timeouts
from ...check.scenario import depends_on_message_order
from ...cluster import ClusterConfig
from .options import Options
from .results import Result
from .text import estimate_lines

_QUORUM_LINE: Final = re.compile(r"^\d+:(?P<nodeid>\d+): q=(?P<quorate>\d)", re.MULTILINE)

_IDLE_TIMES: Final = (0.05, 0.5, 2.0)
"""How long to wait for more output from vqsim on each attempt, in seconds.

Later attempts wait longer, because vqsim can be slow to print on a busy machine.
"""


def print_counterexample(results: Sequence[Result], options: Options) -> None:
    """Print the counterexample that `--replay` or `--vqsim` selects."""
    report = results[0].report
    name = options.replay or options.vqsim
    stories = {verdict.name: verdict.stories[0] for verdict in report.verdicts if verdict.stories}
    if name not in stories:
        available = ", ".join(stories) or "none"
        raise click.UsageError(f"there is no counterexample for {name!r} (available: {available})")
    if options.replay:
        _print_replay(report.config, stories[name])
        prefix = ""
    else:
        _print_vqsim_script(stories[name])
        prefix = "# "
    for line in estimate_lines(results):
        click.echo(prefix + line)


def confirm_all(reports: Iterable[Report]) -> bool:
    """Run all counterexamples in corosync-vqsim. Return False if vqsim ever contradicts the model."""
    agrees = True
    for report in reports:
        for verdict in report.verdicts:
            if verdict.outcome is not Reachability.HAPPENS:
                continue
            for story in verdict.stories:
                if not confirm(report.config, verdict.name, story):
                    agrees = False
    return agrees


def confirm(config: ClusterConfig, name: str, story: Story) -> bool:
    """Run a counterexample in corosync-vqsim and print the result.

    Returns:
        False if vqsim contradicts the model, and True otherwise. An unexpected result only counts as a
        contradiction if it occurs on every attempt and the counterexample doesn't depend on message order.
    """
    if any(map(needs_operator, story)):
        click.echo(f"{name}: not confirmed: corosync-vqsim has no commands for the operator's steps")
        return True
    if reason := why_unavailable():
        click.echo(f"{name}: not confirmed: {reason}", err=True)
        return True
    commands: list[str] = []
    for _, step_commands in script(story):
        commands.extend(step_commands)

    expected = story[-1].quorate
    outcomes = set()
    for idle_time in _IDLE_TIMES:
        output = run_vqsim(with_short_timeouts(config), commands, idle_time)
        outcome = _final_quorate_nodes(output).difference(story[-1].down)
        if outcome == expected:
            click.echo(f"{name}: confirmed by corosync-vqsim")
            return True
        outcomes.add(outcome)

    if not _QUORUM_LINE.search(output):
        click.echo(f"{name}: not confirmed: corosync-vqsim failed: {output}", err=True)
        return True
    if len(outcomes) > 1 or depends_on_message_order(config, story):
        click.echo(f"{name}: not confirmed: the result depends on message order, which differed in vqsim")
        return True
    click.echo(
        f"{name}: corosync-vqsim disagrees with the model: expected quorate nodes "
        f"{{{format_nodeids(sorted(expected))}}}, got {{{format_nodeids(sorted(outcome))}}}"
    )
    return False


def _final_quorate_nodes(output: str) -> frozenset[int]:
    quorate = set()
    for match in _QUORUM_LINE.finditer(output):
        if match["quorate"] == "1":
            quorate.add(int(match["nodeid"]))
        else:
            quorate.discard(int(match["nodeid"]))
    return frozenset(quorate)


def _print_replay(config: ClusterConfig, story: Story) -> None:
    """Print each step, followed by the state of each node in the format of `serve`."""
    from ..serve import node_text  # imported here because it loads trio

    for number, (step, cluster) in enumerate(replay(config, story)):
        click.echo(f"{number}. {step.text}")
        for nodeid in config.nodeids:
            click.echo(f"   node {nodeid}  {node_text(cluster, nodeid)}")


def _print_vqsim_script(story: Story) -> None:
    for step, commands in script(story):
        click.echo(f"# {step.text}")
        for command in commands:
            click.echo(command)
