"""Sets up a fresh copy of the checkout on this machine, using the `make` commands from the README."""

from __future__ import annotations

import os
import pwd
import subprocess
import sys
from pathlib import Path

from . import newcomer
from .cells import Cell, User

_SYSTEM_PATH = "/usr/local/bin:/usr/bin:/bin"


def as_user(user: User, home: Path, argv: list[str]) -> list[str]:
    """Wrap a command so that it runs with the privileges of a cell's user."""
    environment = ["env", "-u", "MAKEFLAGS", f"HOME={home}", f"PATH={_SYSTEM_PATH}"]
    nobody = pwd.getpwnam("nobody")
    switch = ["setpriv", f"--reuid={nobody.pw_uid}", f"--regid={nobody.pw_gid}", "--clear-groups"]
    if user is User.ORDINARY:
        return [*switch, *environment, *argv]
    if user is User.NEWCOMER:
        # A change of user would otherwise clear the signal that stops the container with its parent.
        return newcomer.command(home.parent, [*switch, "--pdeathsig=keep", *environment, *argv])
    if user is User.CONFINED_ROOT:
        return [*environment, "setpriv", "--bounding-set=-sys_admin,-setfcap", *argv]
    return [*environment, *argv]


def find_python(cell: Cell, directory: Path, log: Path) -> str:
    """Return the interpreter of a cell, after installing it from conda-forge if the cell asks for that."""
    if not cell.conda_python:
        return str(Path(sys.executable).resolve())
    prefix = directory / f"conda-{cell.conda_python}"
    if not prefix.exists():
        command = ["micromamba", "create", "--yes", "--always-copy", "--prefix", str(prefix)]
        _run([*command, "--channel", "conda-forge", f"python={cell.conda_python}"], directory, log)
    return str(prefix / "bin" / "python3")


def set_up(cell: Cell, checkout: Path, python: str, log: Path) -> None:
    """Run `make demo`, and everything in `make test-all` except for pytest, as the cell's user."""
    if cell.user is User.NEWCOMER:
        newcomer.prepare(checkout.parent)
    if cell.user in (User.ORDINARY, User.NEWCOMER):
        nobody = pwd.getpwnam("nobody")
        for path in [checkout, *checkout.rglob("*")]:
            os.chown(path, nobody.pw_uid, nobody.pw_gid)
    for targets in (["demo"], ["deps", "lint", "pages"]):
        _run(as_user(cell.user, checkout, ["make", f"PYTHON={python}", *targets]), checkout, log)


def _run(argv: list[str], directory: Path, log: Path) -> None:
    with log.open("ab") as output:
        subprocess.run(
            argv, cwd=directory, stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=True
        )
