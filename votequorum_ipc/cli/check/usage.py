"""Validate combinations of options.

`MODES_USING` states which modes use each option. Any other option that the user passes is a usage error.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Sequence
from typing import Final

import click
from click.core import ParameterSource

from ..common import print_error
from .options import Options


class Mode(enum.StrEnum):
    """What the command does. The value is the argument that selects the mode, and the first match wins."""

    SUGGEST = "--suggest"
    PLAN = "--from"
    TOGETHER = "--together"
    RUNNING = "--running"
    FILES = "a FILE"


_REPORTS: Final = frozenset({Mode.FILES, Mode.RUNNING, Mode.TOGETHER})
_CHECKS: Final = _REPORTS | {Mode.PLAN}
_ALL: Final = frozenset(Mode)

MODES_USING: Final[dict[str, Collection[Mode]]] = {
    "--suggest": {Mode.SUGGEST},
    "--from": {Mode.PLAN},
    "--together": {Mode.TOGETHER},
    "--running": {Mode.RUNNING},
    "--address": {Mode.RUNNING},
    "--nodes": {Mode.SUGGEST},
    "--for": _ALL - {Mode.RUNNING},
    "--down": _REPORTS,
    "--html": {Mode.FILES, Mode.RUNNING},
    "--replay": _REPORTS,
    "--vqsim": _REPORTS,
    "--confirm": _REPORTS,
    "--site": _REPORTS | {Mode.SUGGEST},
    "--processes": _REPORTS,
    "--device": _CHECKS,
    "--faults": _CHECKS,
    "--operator": _CHECKS,
    "--property": _CHECKS,
    "--accept": _CHECKS,
    "--seconds": _ALL,
    "--json": _ALL,
    "--no-remedies": _ALL,  # Plans and suggestions never have remedies, so they comply.
}
"""The modes that use each option."""

_OVERRIDDEN_BY: Final[dict[str, list[str]]] = {
    "--replay": ["--json"],
    "--vqsim": ["--json", "--replay"],
    "--processes": ["--no-remedies"],
    "--nodes": [Mode.FILES],
}
"""Even in a mode that uses it, an option has no effect with any of these arguments."""

_DEPENDS_ON: Final = {
    (Mode.TOGETHER, "--site"): "--down",
    (Mode.SUGGEST, "--for"): Mode.FILES,
}
"""In this mode, the option has no effect without this argument."""


def validate_options(options: Options, context: click.Context) -> None:
    """Raise `click.UsageError` for an invalid combination, or for an option that would be ignored."""
    passed = _passed_arguments(context)
    if options.suggest:
        _validate_suggest(options)
    else:
        _validate_inputs(options)

    mode = next(mode for mode in Mode if mode in passed)
    for flag in MODES_USING:
        if flag in passed and (condition := _why_ignored(flag, mode, passed)):
            raise click.UsageError(f"{flag} cannot be used {condition}")
    if options.release < (3,):
        raise click.UsageError("--for: versions before corosync 3 are not supported")


def _passed_arguments(context: click.Context) -> set[str]:
    """Return the options on the command line that aren't empty, and `Mode.FILES` if there is a file."""
    passed: set[str] = set()
    for param in context.command.params:
        name = str(param.name)
        if context.params[name] and context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            passed.update(param.opts if isinstance(param, click.Option) else [Mode.FILES])
    return passed


def _why_ignored(flag: str, mode: Mode, passed: set[str]) -> str | None:
    """Return a phrase such as "with --json" if the option has no effect."""
    modes = MODES_USING[flag]
    if mode not in modes:
        return "without --running" if modes == {Mode.RUNNING} else f"with {mode}"
    for other in _OVERRIDDEN_BY.get(flag, ()):
        if other in passed:
            return f"with {other}"
    required = _DEPENDS_ON.get((mode, flag))
    if required and required not in passed:
        return f"without {required}"
    return None


def validate_property_names(known: Sequence[str], options: Options) -> None:
    """Raise `click.UsageError` if an option refers to an unknown property."""
    references = [("--accept", name) for name in options.accepted]
    if options.replay is not None:
        references.append(("--replay", options.replay))
    if options.vqsim is not None:
        references.append(("--vqsim", options.vqsim))
    for flag, name in references:
        if name not in known:
            raise click.UsageError(f"{flag}: unknown property {name!r}; choose from {', '.join(known)}")


def _validate_suggest(options: Options) -> None:
    if len(options.files) > 1:
        raise click.UsageError("--suggest takes at most one FILE")


def _validate_inputs(options: Options) -> None:
    if options.nodes:
        raise click.UsageError("--nodes requires --suggest")
    if options.running == bool(options.files):
        raise click.UsageError("specify either a corosync.conf file or --running")
    if options.html and len(options.files) > 1:
        raise click.UsageError("--html supports only one FILE")
    if (options.replay or options.vqsim) and len(options.files) > 1 and not options.together:
        raise click.UsageError("--replay and --vqsim support only one FILE")
    if options.old_file and options.together:
        raise click.UsageError("--from cannot be combined with --together")
    if options.old_file and len(options.files) != 1:
        raise click.UsageError("--from requires exactly one FILE, the new configuration")
    if options.together and len(options.files) < 2:
        raise click.UsageError("--together requires at least two FILES")
    if options.sites and not (options.down or options.old_file or options.together):
        raise click.UsageError("--site requires --down or --suggest")


def warn(message: str) -> None:
    """Print a warning to stderr."""
    print_error(f"warning: {message}", "check")
