"""Parse and store the options of `check`, and group them into sections for `--help`."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from ...check._advice.availability import FailureProbabilities, unavailability
from ...cluster.corosync_conf.releases import Release, release

_HELP_SECTIONS: Final = {
    "Input": ("running", "address", "together", "old_file", "release", "device", "operator", "properties"),
    "Search limits": ("faults", "seconds", "processes"),
    "Output": ("as_json", "html", "no_remedies", "accepted"),
    "Counterexamples": ("replay", "vqsim", "confirm"),
    "Availability": ("down", "sites"),
    "Suggestions": ("suggest", "nodes"),
}

_DOWN: Final = re.compile(r"(?:(?P<component>node|site|link|device)(?P<number>\d+)?=)?(?P<value>[^=]+)")
_MTBF_MTTR: Final = re.compile(
    r"(?P<mtbf>[\d.]+)(?P<mtbf_unit>[smhdy])/(?P<mttr>[\d.]+)(?P<mttr_unit>[smhdy])"
)
_SECONDS_PER_UNIT: Final = {"s": 1.0, "m": 60.0, "h": 3600.0, "d": 86400.0, "y": 365.25 * 86400.0}


class Down(NamedTuple):
    """The value of one `--down` option.

    Attributes:
        component: "node", "site", "link" or "device". If None, the value applies to every node and to the
            quorum device.
        number: The node id, site number or link number. If None, the value applies to every component of
            this kind.
        probability: The probability that the component is down.
    """

    component: str | None
    number: int | None
    probability: float


@dataclass(frozen=True)
class Options:
    """The parsed command line. See `command` for the meaning of each field."""

    files: tuple[Path, ...]
    running: bool
    address: str | None
    together: bool
    old_file: Path | None
    device: str | None
    release: Release
    operator: bool
    properties: tuple[str, ...]
    faults: int | None
    seconds: float
    processes: int
    as_json: bool
    html: Path | None
    accepted: tuple[str, ...]
    no_remedies: bool
    replay: str | None
    vqsim: str | None
    confirm: bool
    down: tuple[Down, ...]
    sites: tuple[tuple[int, ...], ...]
    suggest: str | None
    nodes: int | None


class SectionedCommand(click.Command):
    """A command whose `--help` groups the options by purpose."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        records = {}
        for param in self.get_params(ctx):
            if isinstance(param, click.Option) and (record := param.get_help_record(ctx)):
                records[param.name] = record
        for title, names in _HELP_SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([records.pop(name) for name in names])
        with formatter.section("Other"):
            formatter.write_dl(list(records.values()))


def parse_site(text: str) -> tuple[int, ...]:
    """Parse the value of `--site`, such as "1,2"."""
    if not re.fullmatch(r"[1-9]\d*(,[1-9]\d*)*", text):
        raise click.BadParameter(f"expected a list of node ids such as '1,2', got {text!r}")
    return tuple(sorted({int(nodeid) for nodeid in text.split(",")}))


def parse_release(text: str) -> Release:
    """Parse the value of `--for`, such as "3.1.9" or "main"."""
    try:
        return release(text)
    except ValueError:
        raise click.BadParameter(f"expected a version such as '3.1.9' or 'main', got {text!r}") from None


def parse_down(text: str) -> Down:
    """Parse the value of `--down`, such as "0.01" or "node3=2000h/4h"."""
    if match := _DOWN.fullmatch(text):
        probability = _parse_probability(match["value"])
        number = None if match["number"] is None else int(match["number"])
        is_numbered_device = match["component"] == "device" and number is not None
        if probability is not None and not is_numbered_device:
            return Down(match["component"], number, probability)
    raise click.BadParameter(
        f"expected a probability (such as '0.01') or an MTBF/MTTR pair (such as '2000h/4h'), got {text!r}; "
        "the optional prefix must be node=, nodeN=, site=, siteN=, link=, linkN= or device="
    )


def _parse_probability(text: str) -> float | None:
    """Parse a probability, given either directly or as MTBF/MTTR. Return None if the text is invalid."""
    try:
        if match := _MTBF_MTTR.fullmatch(text):
            mtbf = float(match["mtbf"]) * _SECONDS_PER_UNIT[match["mtbf_unit"]]
            mttr = float(match["mttr"]) * _SECONDS_PER_UNIT[match["mttr_unit"]]
            return unavailability(mtbf, mttr)
        probability = float(text)
    except (ValueError, ZeroDivisionError):
        return None
    if 0 <= probability <= 1:
        return probability
    return None


def combine_probabilities(options: Iterable[Down]) -> FailureProbabilities:
    """Combine the `--down` options. A later option overrides an earlier one for the same component."""
    fields: dict[str, Any] = {"nodes": {}, "sites": {}, "links": {}}
    for component, number, probability in options:
        if component is None:
            fields["node"] = probability
            fields["device"] = probability
        elif number is None:
            fields[component] = probability
        else:
            fields[f"{component}s"][number] = probability
    return FailureProbabilities(**fields)


def validate_components(probabilities: FailureProbabilities, nodeids: Sequence[int], site_count: int) -> None:
    """Raise `ValueError` if `--down` refers to a component that the cluster does not have."""
    site_numbers = range(1, site_count + 1)
    for component, given, existing in (
        ("node", probabilities.nodes, nodeids),
        ("link", probabilities.links, site_numbers or nodeids),
        ("site", probabilities.sites, site_numbers),
    ):
        for number in given:
            if number not in existing:
                raise ValueError(f"--down refers to {component}{number}, which does not exist")
    if probabilities.site and not site_count:
        raise ValueError("--down site=P requires a --site option for each site")
