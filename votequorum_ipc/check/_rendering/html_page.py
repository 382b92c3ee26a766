"""Render a report as a self-contained HTML page, without scripts or external resources.

This module requires Jinja2, which is part of the `cli` extra.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import jinja2

from ..._util.printing import printable
from .._advice.availability import Estimate
from .._configuration.descriptions import WARNING_PREFIX, describe_device
from ..report import EXIT_OK, EXIT_PROBLEM, Reachability, Report, Verdict, has_interruption, is_problem, title
from ..scenario import collapse_starts, describe_state
from .downtime_plot import plot
from .failure_text import FailureText
from .scenario_diagram import layout_step


def page(
    name: str,
    report: Report,
    warnings: Sequence[str],
    estimate: Estimate | None = None,
    *,
    sections: Mapping[str, Sequence[str]] | None = None,
    accepted: Collection[str] = (),
) -> str:
    """Return the HTML page for a report.

    Args:
        name: The name of the configuration, usually its file name.
        report: The result of the check.
        warnings: Likely mistakes in the configuration file.
        estimate: The availability estimate to show and plot, if any.
        sections: Extra sections for the end of the page. Each key is a heading, and its value is a list of
            bullet points. Empty sections are omitted.
        accepted: The property names that the user passed to `--accept`. The page marks their verdicts as
            accepted.
    """
    environment = jinja2.Environment(
        loader=jinja2.PackageLoader("votequorum_ipc.check._rendering"),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        finalize=_escape_control_characters,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters.update(
        collapse_starts=collapse_starts,
        describe_state=describe_state,
        layout_step=layout_step,
        heading=title,
        verdict_class=_verdict_class,
    )
    rule_warnings = [rule for rule in report.in_words if rule.startswith(WARNING_PREFIX)]
    rules = [rule for rule in report.in_words if rule not in rule_warnings]
    return environment.get_template("report.html").render(
        name=name,
        report=report,
        describe=FailureText(report),
        summary_class=_summary_class(report),
        verdicts=sorted(report.verdicts, key=lambda verdict: not is_problem(verdict)),
        warnings=[*rule_warnings, *warnings, *report.ignored],
        rules=[*rules, *describe_device(report.device, report.config)],
        estimate=estimate,
        plot=None if estimate is None else plot(estimate),
        sections=sections or {},
        accepted=accepted,
    )


def _escape_control_characters(value: object) -> object:
    # We test the exact type because macros return `Markup`, a subclass of `str`, and we must not escape the
    # line breaks in their output.
    if type(value) is str:
        return printable(value)
    return value


def _summary_class(report: Report) -> str:
    if report.exit_code == EXIT_OK and not has_interruption(report):
        return "good"
    if report.exit_code == EXIT_PROBLEM:
        return "bad"
    return "inconclusive"


def _verdict_class(verdict: Verdict) -> str:
    if not verdict.is_bad:
        return "note"
    if verdict.outcome is Reachability.HAPPENS:
        return "bad"
    if verdict.outcome is Reachability.CANNOT_HAPPEN and not verdict._interruption:
        return "good"
    return "inconclusive"
