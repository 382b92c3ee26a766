"""Validate combinations of options.

An option that has no effect is normally a usage error. But if an earlier release accepted the combination, we
only print a warning, so that existing scripts keep working.
"""

from __future__ import annotations

from collections.abc import Sequence

import click

from ..common import print_error
from .options import Options


def validate_options(options: Options) -> None:
    """Raise `click.UsageError` for an invalid combination, and warn about ignored options."""
    if options.suggest:
        _validate_suggest(options)
    else:
        _validate_inputs(options)
    _warn_about_ignored_options(options)
    _warn_about_ignored_processes(options)
    if options.release < (3,):
        version = ".".join(map(str, options.release))
        _warn(f"applying the rules of corosync 3, so the result may be wrong for corosync {version}")


def _warn_about_ignored_options(options: Options) -> None:
    if options.address is not None and not options.running:
        _warn("--address is ignored without --running")
    if options.old_file and not options.suggest:
        for flag in _report_flags(options):
            _warn(f"{flag} is ignored with --from")
        if options.sites:
            _warn("--site is ignored with --from")
    elif options.as_json:
        if options.replay:
            _warn("--replay is ignored with --json")
        if options.vqsim:
            _warn("--vqsim is ignored with --json")
    elif options.replay and options.vqsim:
        _warn("--vqsim is ignored with --replay")


def _warn_about_ignored_processes(options: Options) -> None:
    """Warn if `--processes` has no effect. That option only speeds up the search for configuration fixes."""
    if options.processes > 1:
        if options.suggest:
            _warn("--processes is ignored with --suggest")
        elif options.old_file:
            _warn("--processes is ignored with --from")
        elif options.no_remedies:
            _warn("--processes is ignored with --no-remedies")


def validate_property_names(known: Sequence[str], options: Options) -> None:
    """Raise `click.UsageError` if an option refers to an unknown property. With `--from`, only warn."""
    references = [("--accept", name) for name in options.accepted]
    if options.replay is not None:
        references.append(("--replay", options.replay))
    if options.vqsim is not None:
        references.append(("--vqsim", options.vqsim))
    for flag, name in references:
        if name in known:
            continue
        message = f"{flag}: unknown property {name!r}; choose from {', '.join(known)}"
        if not options.old_file:
            raise click.UsageError(message)
        _warn(message)


def _validate_suggest(options: Options) -> None:
    if options.running:
        raise click.UsageError("--suggest cannot be combined with --running")
    if len(options.files) > 1:
        raise click.UsageError("--suggest takes at most one FILE")
    conflicts = _report_flags(options)
    if options.device:
        conflicts.append("--device")
    if options.faults:
        conflicts.append("--faults")
    if options.operator:
        conflicts.append("--operator")
    if conflicts:
        raise click.UsageError(f"--suggest cannot be combined with {conflicts[0]}")


def _validate_inputs(options: Options) -> None:
    if options.nodes:
        raise click.UsageError("--nodes requires --suggest")
    if options.running == bool(options.files):
        raise click.UsageError("specify either a corosync.conf file or --running")
    if options.html and len(options.files) > 1:
        raise click.UsageError("--html supports only one FILE")
    if options.old_file and options.together:
        raise click.UsageError("--from cannot be combined with --together")
    if options.old_file and len(options.files) != 1:
        raise click.UsageError("--from requires exactly one FILE, the new configuration")
    if options.together and len(options.files) < 2:
        raise click.UsageError("--together requires at least two FILES")
    if options.sites and not options.down and not options.old_file:
        if not options.together:
            raise click.UsageError("--site requires --down or --suggest")
        _warn("--site is ignored without --down")


def _report_flags(options: Options) -> list[str]:
    """Some options only apply to the regular report. Return the ones that the user passed."""
    flags = {
        "--down": options.down,
        "--html": options.html,
        "--replay": options.replay,
        "--vqsim": options.vqsim,
        "--confirm": options.confirm,
    }
    return [flag for flag, value in flags.items() if value]


def _warn(message: str) -> None:
    print_error(f"warning: {message}", "check")
