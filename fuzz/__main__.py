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
from typing import TYPE_CHECKING, Final, NoReturn

from votequorum_ipc._util.printing import printable

from .guided import ATHERIS_TARGETS, atheris_command
from .report import FAILED, INTERRUPTED, PASSED

try:
    import click
except ImportError:
    sys.exit("fuzzing needs click; run pip install -e '.[fuzz,cli]' pytest in the checkout")

if TYPE_CHECKING:
    from .failures import Replay
    from .target import Target

USAGE: Final = 64
"""The exit status for a usage error. Like `votequorum-ipc`, we use EX_USAGE from sysexits.h."""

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
@click.option(
    "--seed",
    type=int,
    help="The random seed. Every run prints its seed. With this option, earlier failures are not retried.",
)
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

    The exit status is 0 if every case passed, 1 if a case failed or none was checked, 64 for a usage error
    or a missing dependency, and 130 if the run was interrupted.
    """
    if missing := [package for package in _REQUIRED_PACKAGES if find_spec(package) is None]:
        raise click.UsageError(
            f"fuzzing needs {', '.join(missing)}; run pip install -e '.[fuzz,cli]' pytest in the checkout"
        )
    # Import these modules late, after we've checked that their dependencies are installed.
    from .target import NoTarget, NotCheckable, find_targets

    if (name is None) == (address is None):
        if name is not None:
            raise click.UsageError("TARGET and --address are mutually exclusive")
        _list(find_targets())
        return
    with _as_usage_error(NoTarget, NotCheckable), _failing_on_exit():
        target = _select_target(name, address)
        if replay is not None:
            status = _replay(target, replay, times, corpus)
        else:
            # All addresses share one corpus, so its failures may belong to another daemon.
            retry = seed is None and address is None
            if minutes is None:
                minutes = 1.0 if cases is None else math.inf
            if seed is None:
                seed = secrets.randbits(32)
            click.echo(_heading(target, minutes, cases, seed), err=True)
            if guided and name in ATHERIS_TARGETS:
                _run_atheris(atheris_command(name, minutes, corpus, cases=cases, seed=seed, retry=retry))
            status = _run(target, minutes, cases, seed, corpus, guided=guided, retry=retry)
    sys.exit(status)


def _select_target(name: str | None, address: str | None) -> Target:
    from .target import find_target

    if address:
        from .targets.hostile_client import target_at

        target = target_at(address)
        click.echo(_WARNING.format(address), err=True)
        return target
    target = find_target(name or "")
    if target.needs_corosync and (reason := _why_no_corosync()):
        raise click.UsageError(f"{reason}\n{name} needs a real corosync; run tools/install-test-deps as root")
    return target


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


def _heading(target: Target, minutes: float, cases: int | None, seed: int) -> str:
    bounds = []
    if minutes < math.inf:
        bounds.append(f"{minutes:g} minutes")
    if cases:
        bounds.append(f"{cases} cases")
    return f"{target.name}, seed {seed}, {' or '.join(bounds)}"


def _run_atheris(arguments: list[str]) -> NoReturn:
    if find_spec("atheris") is None:
        raise click.UsageError("a guided run of this target needs atheris; run pip install atheris")
    os.execv(sys.executable, arguments)


def _run(
    target: Target, minutes: float, cases: int | None, seed: int, corpus: Path, *, guided: bool, retry: bool
) -> int:
    from rich.console import Console

    from .runner import NoCoverage, fuzz

    console = Console(stderr=True)
    with console.status("starting") as status, _as_usage_error(NoCoverage):
        report = fuzz(
            target,
            minutes=minutes,
            cases=cases,
            directory=corpus,
            first_seed=seed,
            guided=guided,
            retry=retry,
            progress=lambda report: status.update(report.progress_line()),
        )
    click.echo(report.text(corpus))
    return report.exit_status


@contextlib.contextmanager
def _as_usage_error(*kinds: type[BaseException]) -> Iterator[None]:
    try:
        yield
    except kinds as problem:
        raise click.UsageError(str(problem)) from None


@contextlib.contextmanager
def _failing_on_exit() -> Iterator[None]:
    """Keep a `sys.exit()` in a target's imports, strategy or setup from looking like a successful run."""
    try:
        yield
    except SystemExit as exit_:
        if exit_.code:
            raise
        raise click.ClickException("the target called sys.exit() outside a case") from None


def _replay(target: Target, failure: str, times: int, corpus: Path) -> int:
    from .case_code import NotReplayable
    from .failures import replay

    with _as_usage_error(FileNotFoundError, NotReplayable):
        outcome = replay(target, failure, corpus, times)
    if outcome.label:
        click.echo(outcome.label)
    if outcome.error is not None:
        lines = f"{type(outcome.error).__name__}: {outcome.error}".splitlines()
        error = "\n".join(printable(line) for line in lines)
        click.echo(f"{failure} fails {outcome.now}{_when_saved(outcome)}: {error}")
        return FAILED
    if outcome.now.times:
        click.echo(f"{failure} passes {outcome.now.times} of {outcome.now.times} times{_when_saved(outcome)}")
    else:
        click.echo(f"{failure} no longer applies, because the target rejects it{_when_saved(outcome)}")
    return PASSED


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
