"""Run the tests on the platforms of the compatibility matrix. Used by `make compat`."""

from __future__ import annotations

import argparse
import functools
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from votequorum_ipc import __version__

from . import clone, prerequisites, results, site_packages, systemd_machine
from .cells import CELLS, Cell, Mode, User, select_cells
from .chroot import ROOT, Chroot, SetupError, export
from .machine import Machine, last_report
from .package import Builder
from .results import Outcome, Versions

REPORT = "report.xml"

_PROGRESS = re.compile(rb"\[ *(\d+)%\]")
_PROGRESS_INTERVAL = 15.0
"""How often to check the progress of the tests, in seconds."""

_WRAPPER = """#!/bin/sh
# Run corosync from a chroot, with the host directories that it shares with the tests mounted inside.
root={root}
exec unshare --mount --propagation private sh -c '
    root=$1; shift
    for shared in dev sys proc tmp run; do mount --rbind /$shared "$root/$shared"; done
    if [ -e /etc/libqb/force-filesystem-sockets ]; then
        mkdir -p "$root/etc/libqb"
        mount --rbind /etc/libqb "$root/etc/libqb"
    fi
    exec chroot "$root" corosync "$@"' corosync "$root" "$@"
"""


@dataclass(frozen=True)
class Environment:
    """Where the tests of a cell run."""

    checkout: Path
    """A copy of the checkout, so that you can keep editing the original while the tests run."""
    mounted_at: Path
    """The path at which the tests see the copy."""
    python: str
    variables: dict[str, str]
    enter: Callable[[list[str]], list[str]] = list
    """Wraps a command line so that it runs in this environment."""
    console: bool = False
    """Whether to extract the report from the console log, because an emulated machine can't share files."""


class Matrix:
    """Runs cells one at a time."""

    def __init__(self, directory: Path, prefix: Path | None, workers: int, pytest_args: list[str]) -> None:
        self.directory = directory
        self._workers = workers
        self._prefix = prefix
        self._pytest_args = pytest_args

    def run(self, cell: Cell) -> Outcome:
        """Run one cell. If the setup fails, report the error in the outcome instead of raising it."""
        log = self.directory / f"{cell.name}.log"
        log.unlink(missing_ok=True)
        started = time.monotonic()
        commit = _commit()
        print(f"{cell.name}: {cell.title} ({cell.mode.value})", flush=True)
        try:
            outcome = self._run(cell, log)
        except (SetupError, OSError, subprocess.CalledProcessError) as error:
            outcome = Outcome(cell, problem=str(error))
        seconds = time.monotonic() - started
        outcome = replace(outcome, seconds=seconds, commit=commit, library_version=__version__)
        if not self._pytest_args:  # Extra arguments may have deselected some tests.
            results.store(self.directory, outcome)
        failed = [*outcome.failures, *outcome.alone]
        summary = (
            outcome.problem or f"{outcome.passed} passed, {len(failed)} failed, {outcome.skipped} skipped"
        )
        print(f"{cell.name}: {summary}, after {seconds / 60:.1f} minutes; log: {log}", flush=True)
        for test in failed:
            print(f"{cell.name}: failed: {test}", flush=True)
        return outcome

    def report(self, page: Path | None) -> None:
        """Write the stored outcomes of this version to the table in `page`, or print them."""
        stored = results.stored(self.directory)
        # An outcome of another version may be older than the row that is on the page.
        current = [outcome for outcome in stored if outcome.library_version == __version__]
        if page:
            results.update_page(page, results.table(current, page.read_text()))
        else:
            print(results.table(current))

    def _run(self, cell: Cell, log: Path) -> Outcome:
        if cell.mode is Mode.CLONE:
            return self._in_clone(cell, log)
        if cell.mode is Mode.PREFIX:
            return self._from_prefix(cell, log)
        chroot = Chroot(cell, self.directory)
        print(f"{cell.name}: preparing {chroot.path}", flush=True)
        chroot.create(log)
        if cell.mode is Mode.DAEMON_ONLY:
            return self._with_chroot_daemon(cell, chroot, log)
        if cell.mode is Mode.SYSTEMD:
            return self._under_systemd(cell, chroot, log)
        return self._in_chroot(cell, chroot, log)

    def _in_clone(self, cell: Cell, log: Path) -> Outcome:
        checkout = self._checkout(cell)
        clone.set_up(cell, checkout, clone.find_python(cell, self.directory, log), log)
        python = str(checkout / ".venv/bin/python")

        def enter(argv: list[str]) -> list[str]:
            return clone.as_user(cell.user, checkout, ["tools/with-namespaces", *argv])

        def run(argv: list[str]) -> subprocess.CompletedProcess[str]:
            return subprocess.run(argv, capture_output=True, text=True, check=False)

        versions = _versions(run, python)
        if cell.user is User.NEWCOMER:
            versions = Versions(python=versions.python)
        return self.run_cell(cell, Environment(checkout, checkout, python, {}, enter), log, versions)

    def _from_prefix(self, cell: Cell, log: Path) -> Outcome:
        assert self._prefix is not None  # `prerequisites` has checked this.
        version_output = subprocess.run(
            [str(self._prefix / "sbin/corosync"), "-v"],
            env=os.environ | {"LD_LIBRARY_PATH": str(self._prefix / "lib")},
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        env = self._host_environment(cell, {"COROSYNC_PREFIX": str(self._prefix)})
        return self.run_cell(
            cell, env, log, Versions(_corosync_version(version_output), "", _host_python_version())
        )

    def _with_chroot_daemon(self, cell: Cell, chroot: Chroot, log: Path) -> Outcome:
        wrapper = self.directory / f"corosync-of-{cell.name}"
        wrapper.write_text(_WRAPPER.format(root=chroot.path))
        wrapper.chmod(0o755)
        env = self._host_environment(cell, {"COROSYNC": str(wrapper)})
        return self.run_cell(cell, env, log, replace(_versions(chroot.run), python=_host_python_version()))

    def _under_systemd(self, cell: Cell, chroot: Chroot, log: Path) -> Outcome:
        image = self.directory / f"{cell.name}.image"
        systemd_machine.build_image(chroot, Builder(self.directory).build(), image)
        env = self._host_environment(cell, {systemd_machine.IMAGE_VARIABLE: str(image)})
        return self.run_cell(cell, env, log, _versions(chroot.run))

    def _host_environment(self, cell: Cell, environment: dict[str, str]) -> Environment:
        """Prepare to run the tests directly on this machine, with the current Python."""
        checkout = self._checkout(cell)
        # Fail if corosync is missing. Otherwise, nearly every test in these cells would be skipped.
        environment = {"PYTHONPATH": str(checkout), "REQUIRE_COROSYNC": "1", **environment}
        return Environment(checkout, checkout, sys.executable, environment)

    def _checkout(self, cell: Cell) -> Path:
        checkout = self.directory / f"checkout-{cell.name}"
        if cell.user is User.NEWCOMER:
            checkout /= "votequorum_ipc"  # As `git clone` names it. The package has the same name.
        export(checkout)
        return checkout

    def _in_chroot(self, cell: Cell, chroot: Chroot, log: Path) -> Outcome:
        versions = _versions(chroot.run)
        minor = ".".join(versions.python.split(".")[:2])
        packages = self.directory / f"packages-{minor}-{cell.arch}"
        omitted = site_packages.install(packages, minor, cell.arch)
        if omitted:
            print(f"{cell.name}: skipping packages that have no wheel: {', '.join(omitted)}", flush=True)
        chroot.import_from("/packages", minor)
        if cell.emulator and not cell.kernel:
            # qemu-user starts threads, and Linux doesn't let a multithreaded process join a mount namespace.
            chroot.copy_host_program("nsenter")
            # qemu-user doesn't support the netlink request of `ip neigh replace`.
            chroot.copy_host_program("ip")
        checkout = self._checkout(cell)
        binds = {checkout: "/checkout", packages: "/packages"}
        environment = {
            "HOME": "/root",
            "PYTHONPATH": "/checkout",
            "PATH": "/packages/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        }
        mounted_at = Path("/checkout")
        if not cell.kernel:
            enter = functools.partial(chroot.command, binds=binds)
            return self.run_cell(
                cell, Environment(checkout, mounted_at, "python3", environment, enter), log, versions
            )
        machine = Machine(cell, chroot.path, self.directory)
        machine.create()
        boot = functools.partial(
            machine.command, binds=binds, environment=environment, report=mounted_at / REPORT
        )
        return self.run_cell(
            cell, Environment(checkout, mounted_at, "python3", {}, boot, console=True), log, versions
        )

    def run_cell(self, cell: Cell, env: Environment, log: Path, versions: Versions) -> Outcome:
        """Run a cell's tests, then run the failed tests alone, to tell whether load is the cause."""
        if cell.mode is Mode.REFUSAL:
            # The library refuses to connect, so the row must not name a corosync.
            versions = Versions(python=versions.python)
        # Under emulation, corosync leaves little CPU time for other workers.
        workers = 1 if cell.emulated else self._workers
        parallel = self._pytest(cell, env, log, workers, cell.paths)
        if parallel is None:
            return Outcome(cell, versions, problem="pytest exited without a report; see the cell's log")
        if problem := results.missing_evidence(cell, versions, parallel):
            return Outcome(cell, versions, problem=problem)
        alone = None
        if parallel.failed and workers > 1:
            print(f"{cell.name}: retrying {len(parallel.failed)} failed tests one at a time", flush=True)
            alone = self._pytest(cell, env, log, 1, parallel.failed)
        passed_alone = [test for test in parallel.failed if alone and test in alone.passed]
        failures = [test for test in parallel.failed if test not in passed_alone]
        return Outcome(
            cell, versions, len(parallel.passed), tuple(passed_alone), parallel.skipped, tuple(failures)
        )

    def _pytest(
        self, cell: Cell, env: Environment, log: Path, workers: int, tests: Sequence[str]
    ) -> results.Report | None:
        report = env.checkout / REPORT
        report.unlink(missing_ok=True)
        timeout = 900 if cell.emulated else 300
        options = ["-v", "-p", "no:cacheprovider", "-p", "tools.compat.plugin", f"--timeout={timeout}"]
        options += [f"--junitxml={env.mounted_at / report.name}", "--override-ini=junit_family=xunit1"]
        if workers > 1:
            options += [f"--numprocesses={workers}", "--dist=worksteal"]
        argv = [env.python, "-m", "pytest", *options, *self._pytest_args, *tests]
        self._run_with_progress(env.enter(argv), log, env)
        if env.console and (printed := last_report(log.read_bytes())):
            report.write_bytes(printed)
        return results.read(report) if report.exists() else None

    def _run_with_progress(self, argv: list[str], log: Path, env: Environment) -> None:
        """Run pytest with its output redirected to the log, and print the progress periodically."""
        shown = b""
        # We use COROSYNC for an installation prefix, but the tests would take it for an executable.
        inherited = {name: value for name, value in os.environ.items() if name != "COROSYNC"}
        with log.open("ab") as output:
            process = subprocess.Popen(
                argv,
                cwd=env.checkout,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                env=inherited | env.variables,
            )
            try:
                while process.poll() is None:
                    try:
                        process.wait(_PROGRESS_INTERVAL)
                    except subprocess.TimeoutExpired:
                        percents = _PROGRESS.findall(log.read_bytes()) or [b"0"]
                        if percents[-1] != shown:
                            shown = percents[-1]
                            print(f"{log.stem}: {shown.decode()} %", flush=True)
            finally:
                process.terminate()
                process.wait()


def _commit() -> str:
    """Return the commit being tested, with the suffix "-dirty" if there are uncommitted changes."""
    command = ["git", "describe", "--always", "--dirty", "--abbrev=8", "--exclude=*"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.strip()


def _versions(
    run: Callable[[list[str]], subprocess.CompletedProcess[str]], python: str = "python3"
) -> Versions:
    script = (
        "corosync -v | head -1; dpkg-query -W -f '${Version}\\n' libqb100; "
        f"{python} -c 'import platform; print(platform.python_version())'"
    )
    lines = run(["sh", "-c", script]).stdout.splitlines()
    if len(lines) != 3:
        raise SetupError("corosync, libqb or Python is missing or does not run")
    return Versions(_corosync_version(lines[0]), lines[1].split("-")[0], lines[2])


def _corosync_version(version_output: str) -> str:
    found = re.search(r"version '([^']*)'", version_output)
    return found[1] if found else "?"


def _host_python_version() -> str:
    return ".".join(map(str, sys.version_info[:3]))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.compat", description=__doc__)
    parser.add_argument("cells", nargs="*", metavar="CELL", help=f"one of {', '.join(c.name for c in CELLS)}")
    parser.add_argument("--corosync", type=Path, default=os.environ.get("COROSYNC"), metavar="PREFIX")
    parser.add_argument("--directory", type=Path, default=ROOT / ".compat", help="where the chroots are kept")
    parser.add_argument("--out", type=Path, help="update the table in this page instead of printing it")
    parser.add_argument("--workers", type=int, default=4, help="number of parallel test workers (default: 4)")
    parser.add_argument(
        "--pytest",
        action="append",
        default=[],
        metavar="ARG",
        help="pass an extra argument to pytest; the results are not saved",
    )
    arguments = parser.parse_args()
    try:
        cells = select_cells(arguments.cells)
    except ValueError as error:
        parser.error(str(error))
    if any(arguments.directory.resolve().is_relative_to(path) for path in ("/tmp", "/run")):
        parser.error(
            "--directory must not be under /tmp or /run, because the tests mount over those directories"
        )
    prefix = Path(arguments.corosync) if arguments.corosync else None
    if missing := prerequisites.missing(cells, prefix):
        sys.exit("\n  ".join(["no cell was run; do this first:", *missing]))
    arguments.directory.mkdir(parents=True, exist_ok=True)
    matrix = Matrix(arguments.directory.resolve(), prefix, arguments.workers, arguments.pytest)
    outcomes = [matrix.run(cell) for cell in cells]
    matrix.report(arguments.out)
    sys.exit(not all(outcome.succeeded for outcome in outcomes))


if __name__ == "__main__":
    main()
