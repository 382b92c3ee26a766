"""Print reports to the terminal: the summary first, then warnings, failures and verdicts."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import Final

import click
from rich.table import Table
from rich.text import Text

from ...check import Reachability, Report, Stopped, Story, Verdict
from ...check._configuration.descriptions import WARNING_PREFIX, describe_device
from ...check._rendering.failure_text import FailureText
from ...check.report import EXIT_INCONCLUSIVE, EXIT_OK, EXIT_PROBLEM, has_interruption, is_problem, title
from ...check.scenario import collapse_starts, describe_state
from ..common import print_json, printable
from ..common.tables import rendered
from .results import Result

_SUMMARY_STYLES: Final = {EXIT_OK: "bold green", EXIT_PROBLEM: "bold red", EXIT_INCONCLUSIVE: "bold yellow"}

_OUTCOME_STYLES: Final = {
    Reachability.CANNOT_HAPPEN: "green",
    Reachability.HAPPENS: "bold red",
    Reachability.NOT_WITHIN: "yellow",
    Reachability.UNSETTLED: "bold yellow",
}

_INTERRUPTION_STYLE: Final = "bold yellow"

# These limits only apply to the text report. The JSON and HTML reports list everything.
_MAX_FAILURE_ROWS: Final = 24
_MAX_FATAL_SETS: Final = 6

_Renderable = str | Text | Table


def print_results(results: Sequence[Result], accepted: Collection[str], *, as_json: bool) -> None:
    """Print the full report for a single result, or a comparison table for several."""
    if as_json:
        print_json([result.to_json() for result in results])
        return
    parts: list[_Renderable]
    if len(results) == 1:
        parts = list(_full_report(results[0], accepted))
    else:
        parts = list(_comparison(results))
    click.echo(rendered([*parts, *estimate_lines(results)]))


def print_exit_reason(status: int, reason: str) -> None:
    """Print the last line of a report, which explains a nonzero exit status."""
    if status != EXIT_OK:
        click.echo(f"exit status {status}: {printable(reason)}")


def estimate_lines(results: Sequence[Result]) -> Iterator[str]:
    """Yield a line for each availability estimate."""
    for result in results:
        if result.estimate is not None:
            yield f"{printable(result.source.name)}: {result.estimate.availability}"


def _full_report(result: Result, accepted: Collection[str]) -> Iterator[_Renderable]:
    report = result.report
    rules = [rule for rule in report.in_words if not rule.startswith(WARNING_PREFIX)]

    style = _SUMMARY_STYLES[report.exit_code]
    if report.exit_code == EXIT_OK and has_interruption(report):
        style = _INTERRUPTION_STYLE
    yield Text(report.summary, style)
    yield ""
    yield from _section("Warnings", _warnings(result))
    yield from _failure_table(report)
    for verdict in sorted(report.verdicts, key=lambda verdict: not is_problem(verdict)):
        yield from _verdict(verdict, accepted)
    yield from _section(
        "How this cluster counts votes", [*rules, *describe_device(report.device, report.config)]
    )
    for heading, lines in result.closing_sections().items():
        yield from _section(heading, lines)
    if report.effort.stopped is Stopped.TIME:
        yield "The check ran out of time. To give it more, pass --seconds."


def _warnings(result: Result) -> list[str]:
    report = result.report
    rule_warnings = [rule for rule in report.in_words if rule.startswith(WARNING_PREFIX)]
    return [*rule_warnings, *result.warnings, *report.ignored]


def _comparison(results: Sequence[Result]) -> Iterator[_Renderable]:
    for result in results:
        yield from _section(f"Warnings for {printable(result.source.name)}", _warnings(result))
    yield _comparison_table(results)


def _comparison_table(results: Sequence[Result]) -> Table:
    table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 0))
    table.add_column("")
    for result in results:
        table.add_column(printable(result.source.name))
    reports = [result.report for result in results]
    names: list[str] = []
    for report in reports:
        names.extend(verdict.name for verdict in report.verdicts)
    for name in dict.fromkeys(names):
        table.add_row(printable(title(name)), *(_answer(report, name) for report in reports))

    fewest_failures = []
    fewest_nodes = []
    for report in reports:
        fewest_failures.append(min((failure.size for failure in report.fatal_sets), default=0))
        fewest_nodes.append(min(map(len, report.cold_start), default=0))
    table.add_row("failures needed to lose quorum", *map(str, fewest_failures))
    table.add_row("nodes needed after a power outage", *map(str, fewest_nodes))
    return table


def _answer(report: Report, name: str) -> str:
    verdicts = report.verdicts_on(name)
    return verdicts[0].answer if verdicts else ""


def _section(heading: str, lines: Sequence[str]) -> Iterator[str]:
    if not lines:
        return
    yield heading
    for line in lines:
        yield f"  {printable(line)}"
    yield ""


def _failure_table(report: Report) -> Iterator[_Renderable]:
    describe = FailureText(report)
    table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 0))
    table.add_column("If this happens in a healthy cluster")
    table.add_column("Result")
    for failure in report.failures[:_MAX_FAILURE_ROWS]:
        is_bad = failure.is_fatal or describe.is_split_brain(failure)
        style = "green"
        if is_bad:
            style = "bold red"
        elif describe.is_interruption(failure) or describe.is_doubtful(failure):
            style = _INTERRUPTION_STYLE
        result = Text(describe.result(failure), style)
        table.add_row(f"  {describe.event(failure)}", result)
    yield table
    if len(report.failures) > _MAX_FAILURE_ROWS:
        yield f"  ... and {len(report.failures) - _MAX_FAILURE_ROWS} more; use --html or --json to see all"
    yield ""

    fatal_sets = [describe.event(failure) for failure in report.fatal_sets[:_MAX_FATAL_SETS]]
    if len(report.fatal_sets) > _MAX_FATAL_SETS:
        fatal_sets.append(f"... and {len(report.fatal_sets) - _MAX_FATAL_SETS} more")
    yield from _section("Quorum is lost as soon as", fatal_sets)


def _verdict(verdict: Verdict, accepted: Collection[str]) -> Iterator[_Renderable]:
    style = _OUTCOME_STYLES[verdict.outcome] if verdict.is_bad else "cyan"
    if verdict._interruption:
        style = _INTERRUPTION_STYLE
    yield Text.assemble((printable(title(verdict.name)), "bold"), ": ", (verdict.answer, style))
    if verdict.outcome is not Reachability.CANNOT_HAPPEN and verdict.is_bad:
        yield f"  meaning: {printable(verdict.meaning)}"
    if verdict.stories:
        yield f"  example: {printable(verdict.text)}"
    else:
        yield f"  {printable(verdict.text)}"
    for omission in verdict.not_looked_at:
        yield f"  not checked: {omission}"
    yield from _scenarios(verdict.stories)
    if verdict.caveat:
        yield f"  this may not occur in a real cluster: {verdict.caveat}"
    for remedy in verdict.remedies:
        yield f"  verified remedy: {printable(str(remedy))}"
    if is_problem(verdict) and verdict.name in accepted:
        yield "  accepted: this does not affect the exit status"
    elif is_problem(verdict):
        yield f"  to accept this risk, pass --accept {printable(shlex.quote(verdict.name))}"
    yield ""


def _scenarios(stories: Sequence[Story]) -> Iterator[str]:
    for story_number, story in enumerate(stories, 1):
        if len(stories) > 1:
            yield f"  scenario {story_number}:"
        for step_number, step in enumerate(collapse_starts(story), 1):
            yield f"{step_number:5}. {step.text}"
            yield f"       {describe_state(step)}"
