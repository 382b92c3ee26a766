"""`check --suggest`: print configurations that survive a given kind of failure, best first."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import Any

import click

from ...check import Progress
from ...check._advice.suggest import Goal, Requirement, Suggestion, quorum_section, suggestions
from ...check.report import EXIT_INCONCLUSIVE, EXIT_OK, EXIT_PROBLEM, title
from ...check.report_json import verdict_json
from ..common import print_json
from .inputs import read_file
from .options import Options
from .progress import show_status
from .text import print_exit_reason
from .usage import warn


def report_suggestions(options: Options) -> int:
    """Print the suggestions, and return an exit status that reflects the best suggestion."""
    try:
        requirement = Requirement(Goal(str(options.suggest)), _nodeids(options), options.sites)
        found = suggestions(requirement, seconds=options.seconds, progress=_show_progress)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    show_status("")

    status, reason = _exit_status(found)
    if options.as_json:
        print_json(
            {
                "wish": requirement.goal,
                "nodes": requirement.nodeids,
                "sites": requirement.sites,
                "suggestions": list(map(_suggestion_json, found)),
            }
        )
        return status
    click.echo(f"Goal: {requirement}")
    for number, suggestion in enumerate(found, 1):
        _print_suggestion(number, suggestion)
    print_exit_reason(status, reason)
    return status


def _nodeids(options: Options) -> tuple[int, ...]:
    if options.files:
        config = read_file(options.files[0], options.release).conf.cluster
        if any(node.votes != 1 for node in config.nodes):
            warn("the suggestions only hold with quorum_votes: 1 on every node")
        return config.nodeids
    if options.nodes:
        return tuple(range(1, options.nodes + 1))
    if options.sites:
        return tuple(sorted(set(chain.from_iterable(options.sites))))
    raise click.UsageError("--suggest requires a FILE, --nodes or --site")


def _exit_status(found: Sequence[Suggestion]) -> tuple[int, str]:
    statuses = {suggestion.report.exit_code for suggestion in found}
    if EXIT_OK in statuses:
        return EXIT_OK, ""
    if EXIT_INCONCLUSIVE in statuses:
        return EXIT_INCONCLUSIVE, "no suggestion could be fully verified"
    if found:
        return EXIT_PROBLEM, "none of the suggested configurations passes the check"
    return EXIT_PROBLEM, "no suitable configuration was found"


def _show_progress(name: str, progress: Progress) -> None:
    show_status(f"{name}: {progress.states} situations, {progress.seconds:.0f} s")


def _print_suggestion(number: int, suggestion: Suggestion) -> None:
    click.echo(f"\n{number}. {suggestion.name}")
    for cost in suggestion.costs:
        click.echo(f"   - {cost}")
    verdicts = [verdict for verdict in suggestion.report.verdicts if verdict.is_bad]
    for answer in dict.fromkeys(verdict.answer for verdict in verdicts):
        titles = [title(verdict.name) for verdict in verdicts if verdict.answer == answer]
        click.echo(f"   {answer}: {'; '.join(titles)}")
    for line in quorum_section(suggestion).splitlines():
        click.echo(f"     {line}")


def _suggestion_json(suggestion: Suggestion) -> dict[str, Any]:
    return {
        "name": suggestion.name,
        "quorum": quorum_section(suggestion),
        "nodes_to_add": list(suggestion.nodeids_to_add),
        "costs": suggestion.costs,
        "device": suggestion.device,
        "failures_without_device": suggestion.without_device,
        "exit_code": suggestion.report.exit_code,
        "verdicts": list(map(verdict_json, suggestion.report.verdicts)),
    }
