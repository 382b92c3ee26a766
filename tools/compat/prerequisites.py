"""What each cell needs on this machine. A run takes hours, so we check all cells before the first starts."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from .cells import MACHINE_MODELS, Cell, Mode, User

BINFMT_ENTRIES = Path("/usr/lib/binfmt.d")


def missing(cells: Iterable[Cell], prefix: Path | None) -> list[str]:
    """Return one line for each prerequisite that is missing, with the cells that need it.

    `prefix` is the directory in which corosync's main branch is installed, if the user has named one.
    """
    cells_by_remedy: dict[str, list[str]] = {}
    for cell in cells:
        for remedy in _remedies(cell, prefix):
            cells_by_remedy.setdefault(remedy, []).append(cell.name)
    return [f"{remedy} (for {', '.join(names)})" for remedy, names in cells_by_remedy.items()]


def _remedies(cell: Cell, prefix: Path | None) -> list[str]:
    remedies = []
    if os.geteuid() != 0:
        remedies.append("run as root")
    for program, package in _debian_packages(cell).items():
        if not shutil.which(program):
            remedies.append(f"apt-get install {package}")
    if cell.emulator and not (BINFMT_ENTRIES / f"{cell.emulator}.conf").exists():
        remedies.append("apt-get install qemu-user-static")
    if cell.conda_python and not shutil.which("micromamba"):
        remedies.append("install micromamba, which is available from conda-forge")
    if cell.mode is Mode.PREFIX and (prefix is None or not (prefix / "sbin/corosync").exists()):
        remedies.append("build corosync and libqb, and pass their installation prefix as COROSYNC=PREFIX")
    return remedies


def _debian_packages(cell: Cell) -> dict[str, str]:
    """Return the programs that a cell runs on this machine, and the Debian package of each."""
    packages = {}
    if cell.suite:
        packages["mmdebstrap"] = "mmdebstrap"
        packages["pivot_root"] = "util-linux"
    if cell.suite and cell.arch != "amd64":
        packages["arch-test"] = "arch-test"  # mmdebstrap uses it for foreign architectures.
    if cell.kernel:
        model = MACHINE_MODELS[cell.arch]
        packages[model.program] = model.package
        packages["cpio"] = "cpio"
    if cell.mode is Mode.SYSTEMD:
        packages["qemu-system-x86_64"] = "qemu-system-x86"
        packages["mke2fs"] = "e2fsprogs"
        packages["setpriv"] = "util-linux"
    if cell.user is not User.ROOT:
        packages["setpriv"] = "util-linux"
    return packages
