"""`python -m fuzz [TARGET]`: run a fuzz target, or replay a stored failure."""

from __future__ import annotations

import contextlib
import math
import os
import secrets
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path
from shutil import which
from typing import TYPE_CHECKING, Final

from votequorum_ipc._util.printing import pluralize

try:
    import click
except ImportError:
    sys.exit("fuzzing needs click; run pip install -e '.[fuzz,cli]' pytest in the checkout")

if TYPE_CHECKING:
    from .failures import Replay
    from .runner import Report
    from .target import Target

FAILED: Final = 1
USAGE: Final = 64
"""The exit status for a usage error. Like `votequorum-ipc`, we use EX_USAGE from sysexits.h."""

INTERRUPTED: Final = 130
"""128 + SIGINT, as in a shell."""

_WARNING: Final = """\
attacking the daemon at {}: the fuzzer will send invalid messages, corrupt shared memory and disconnect
abruptly. This can crash or hang the daemon, and every program that depends on it."""

_REQUIRED_PACKAGES: Final = ("hypothesis", "pytest", "rich")


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("name", metavar="[TARGET]", required=False)
@click.option(
    "--minutes",
    type=click.FloatRange(0, min_open=True),
    help="Time limit, including start-up and shrinking. Defaults to 1 minute, or to no limit with --cases.",
)
@click.option("--cases", type=click.IntRange(1), help="Stop after this many cases.")
@click.option("--seed", type=int, help="The random seed. Every run prints its seed.")
@click.option(
    "--guided",
    is_flag=True,
    help="Use coverage guidance. For the corosync targets, $COROSYNC must point to an instrumented daemon "
    "(see fuzz/README.md); codec and ring need atheris.",
)
@click.option(
    "--address",
    help="Instead of running a TARGET, attack the daemon at this address, such as '@mine-{service}'. "
    "This may crash the daemon.",
)
@click.option("--replay", metavar="FAILURE", help="Replay the stored failure with this name or path.")
@click.option("--times", type=click.IntRange(1), default=5, show_default=True, help="Number of replays.")
@click.option(
    "--corpus",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path(".fuzz"),
    show_default=True,
    help="Where to store the hypothesis example database and the failing cases.",
)
def command(
    name: str | None,
    minutes: float | None,
    cases: int | None,
    seed: int | None,
    guided: bool,
    address: str | None,
    replay: str | None,
    times: int,
    corpus: Path,
) -> None:
    """Run TARGET, or list the built-in targets if TARGET is omitted.

    TARGET is either the name of a built-in target or the path of a Python file.

    The exit status is 0 if every case passed, 1 if a case failed, 64 for a usage error or a missing
    dependency, and 130 if the run was interrupted.
    """
    if missing := [package for package in _REQUIRED_PACKAGES if find_spec(package) is None]:
        raise click.UsageError(
            f"fuzzing needs {', '.join(missing)}; run pip install -e '.[fuzz,cli]' pytest in the checkout"
        )
    # Import these modules late, after we've checked that their dependencies are installed.
    from .guided import ATHERIS_TARGETS, atheris_command
    from .target import NoTarget, find_target, find_targets

    if (name is None) == (address is None):
        if name is not None:
            raise click.UsageError("TARGET and --address are mutually exclusive")
        _list(find_targets())
        return
    if guided and name in ATHERIS_TARGETS:
        os.execv(sys.executable, atheris_command(name, minutes or 1.0, corpus))
    try:
        if address:
            target = _target_at(address)
        else:
            target = find_target(name or "")
    except NoTarget as problem:
        raise click.UsageError(str(problem)) from None
    if target.needs_corosync and (reason := _why_no_corosync()):
        raise click.UsageError(f"{reason}\n{name} needs a real corosync; run tools/install-test-deps as root")
    if address:
        click.echo(_WARNING.format(address), err=True)
    if replay is not None:
        _replay(target, replay, times, corpus)
        return
    _run(target, minutes, cases, seed, corpus, guided)


def _target_at(address: str) -> Target:
    from .targets.hostile_client import target_at

    return target_at(address)


def _list(targets: dict[str, Target]) -> None:
    for target in targets.values():
        first_paragraph = target.property.strip().split("\n\n")[0]
        summary = " ".join(first_paragraph.split())
        click.echo(f"{target.name}\n    {summary}")


def _why_no_corosync() -> str | None:
    from harness.requirements import missing

    if not which("strace"):
        return "strace is not installed; it is needed to record the signal that kills a daemon"
    return missing()


def _run(
    target: Target, minutes: float | None, cases: int | None, seed: int | None, corpus: Path, guided: bool
) -> None:
    from rich.console import Console

    from .runner import NoCoverage, fuzz

    if minutes is None:
        minutes = 1.0 if cases is None else math.inf
    if seed is None:
        seed = secrets.randbits(32)
    console = Console(stderr=True)
    bounds = []
    if minutes < math.inf:
        bounds.append(f"{minutes:g} minutes")
    if cases:
        bounds.append(f"{cases} cases")
    console.print(f"{target.name}, seed {seed}, {' or '.join(bounds)}")
    with console.status("starting") as status, _as_usage_error(NoCoverage):
        report = fuzz(
            target,
            minutes=minutes,
            cases=cases,
            directory=corpus,
            first_seed=seed,
            guided=guided,
            progress=lambda report: status.update(_progress_line(report)),
        )
    click.echo(_progress_line(report))
    if report.summary:
        click.echo(report.summary)
    for failure in report.failures:
        click.echo(f"failed: {corpus / target.name / 'failures' / failure}.py")
    if report.interrupted:
        click.echo("interrupted")
    if report.failures:
        sys.exit(FAILED)
    if report.interrupted:
        sys.exit(INTERRUPTED)
    sys.exit(0)


@contextlib.contextmanager
def _as_usage_error(*kinds: type[Exception]) -> Iterator[None]:
    try:
        yield
    except kinds as problem:
        raise click.UsageError(str(problem)) from None


def _progress_line(report: Report) -> str:
    line = f"{report.target}: {report.cases} cases in {report.seconds:.0f} s, {report.rate:.0f}/s"
    if report.failures:
        line += f", {pluralize(len(report.failures), 'failure')}"
    return line


def _replay(target: Target, failure: str, times: int, corpus: Path) -> None:
    from .failures import replay

    try:
        outcome = replay(target, failure, corpus, times)
    except FileNotFoundError as problem:
        raise click.UsageError(str(problem)) from None
    if outcome.label:
        click.echo(outcome.label)
    if outcome.error is None:
        click.echo(f"{failure} passes {outcome.now.times} of {outcome.now.times} times{_when_saved(outcome)}")
        return
    error = f"{type(outcome.error).__name__}: {outcome.error}"
    click.echo(f"{failure} fails {outcome.now}{_when_saved(outcome)}: {error}")
    sys.exit(FAILED)


def _when_saved(outcome: Replay) -> str:
    if not outcome.saved.times:
        return ""
    return f" (originally failed {outcome.saved})"


def main(arguments: list[str] | None = None) -> None:
    """Run the command. On a usage error, exit with status 64 instead of click's default of 2."""
    try:
        command.main(arguments, prog_name="python -m fuzz", standalone_mode=False)
    except click.UsageError as error:
        error.show()
        sys.exit(USAGE)
    except click.ClickException as error:
        error.show()
        sys.exit(FAILED)
    except click.Abort:
        sys.exit(INTERRUPTED)


if __name__ == "__main__":
    main()
