"""`check --together`: check that all nodes of a cluster have consistent configuration files."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import click

from ...check._configuration.consistency import Difference, differences
from ...check.report import EXIT_PROBLEM
from ...cluster import effective_rules
from ..common import print_json, printable
from .inputs import Source
from .text import print_exit_reason


def print_differences(sources: Sequence[Source], *, as_json: bool) -> bool:
    """Print the relevant differences between the files, and return whether there are any."""
    found = differences({source.name: source.conf for source in sources})
    if not found:
        if not as_json:
            click.echo(f"the {len(sources)} files are consistent; this report applies to all of them\n")
        return False
    if as_json:
        print_json({"differences": list(map(_difference_json, found))})
        return True
    click.echo("the files are inconsistent; fix these differences first\n")
    for difference in found:
        click.echo(printable(str(difference)))
        click.echo(f"  {difference.consequence}")
    subjects = ", ".join(difference.subject for difference in found)
    print_exit_reason(EXIT_PROBLEM, f"the files differ in {subjects}")
    return True


def representative(sources: Sequence[Source]) -> Source:
    """Choose which of several consistent files to check, so that their order doesn't affect the result.

    They can still differ in the expected votes that a node starts with. The lowest value is the least safe.
    The result includes the warnings that only the other files have.
    """
    chosen = min(sources, key=lambda source: effective_rules(source.conf.cluster).initial_expected_votes(0))
    warnings = list(chosen.conf.warnings)
    for source in sources:
        for warning in source.conf.warnings:
            if warning not in chosen.conf.warnings:
                warnings.append(f"{source.name}: {warning}")
    return replace(chosen, conf=replace(chosen.conf, warnings=tuple(warnings)))


def _difference_json(difference: Difference) -> dict[str, object]:
    return {"what": difference.subject, "values": difference.values, "follows": difference.consequence}
