"""Creates and enters Debian chroots, which are cached between runs.

mmdebstrap creates each chroot, using the same mirror as the host's apt. Commands run in a private mount
namespace. We enter the chroot with pivot_root, because the tests couldn't create their own mount namespaces
after a plain chroot call. The host provides the Python packages, so nothing in the chroot needs a network.
"""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from .cells import ALL_TESTS, Cell
from .prerequisites import BINFMT_ENTRIES

ROOT = Path(__file__).resolve().parents[2]

PACKAGES = ("corosync", "iproute2", "libcmap-dev", "libquorum-dev", "libvotequorum-dev", "procps", "python3")
"""The packages needed to run corosync and the architecture-specific tests."""

_COMPLETE = ".complete"
"""A marker file that we write once a chroot is complete. It lists the requested packages."""

_SOURCES = Path("/etc/apt")
_MIRROR = re.compile(r"^(?:URIs:|deb(?: \[[^]]*\])?) *(\S+/debian/?)(?:\s|$)", re.MULTILINE)
_BINFMT = Path("/proc/sys/fs/binfmt_misc")

_ENTER = """
set -e
mount --bind {root} {root}
for shared in dev sys; do mount --rbind /$shared {root}/$shared; done
mount -t proc proc {root}/proc
mount -t tmpfs tmpfs {root}/run
mount -t tmpfs tmpfs {root}/tmp
{binds}
cd {root}
mkdir -p .outside
pivot_root . .outside
umount -l /.outside
cd /checkout 2>/dev/null || cd /
exec {command}
"""


def packages(cell: Cell) -> list[str]:
    """Return the Debian packages that a cell needs.

    A cell that runs all tests gets the same packages that `make test-all` installs.
    """
    if cell.packages:
        return sorted(cell.packages)
    if cell.arch in ("s390x", "ppc64el"):
        # The tests need jinja2, but its dependency MarkupSafe has no wheel for these architectures.
        return sorted({*PACKAGES, "python3-jinja2"})
    if cell.paths != ALL_TESTS:
        return sorted(PACKAGES)
    command = [str(ROOT / "tools/install-test-deps"), "--list"]
    listed = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    return sorted({*PACKAGES, *listed})


class SetupError(Exception):
    """A test environment could not be set up on this machine."""


def mirror() -> str:
    """Return the Debian mirror that the host's apt uses, or raise `SetupError` if there is none."""
    for file in sorted([_SOURCES / "sources.list", *(_SOURCES / "sources.list.d").glob("*")]):
        found = _MIRROR.search(file.read_text()) if file.is_file() else None
        if found:
            return found[1]
    raise SetupError("no Debian mirror found in apt's sources; is this a Debian system?")


class Chroot:
    """The chroot for one cell."""

    def __init__(self, cell: Cell, directory: Path) -> None:
        self.cell = cell
        self.path = directory / f"{cell.name}.root"

    def create(self, log: Path) -> None:
        """Create the chroot, unless an earlier run has created it with the same packages.

        Raises `SetupError` on failure.
        """
        wanted = ",".join(packages(self.cell))
        marker = self.path / _COMPLETE
        if marker.exists() and marker.read_text() == wanted:
            return
        for program in ("mmdebstrap", "unshare", "pivot_root"):
            if not shutil.which(program):
                raise SetupError(f"{program} is not installed")
        self._register_emulator()
        if self.path.exists():
            shutil.rmtree(self.path)
        # If mmdebstrap were killed and left /dev/shm mounted, the next run would delete the host's files.
        command = ["unshare", "--mount", "--propagation", "private"]
        command += ["mmdebstrap", "--variant=minbase", f"--architectures={self.cell.arch}"]
        command += ["--dpkgopt=force-unsafe-io"]  # After a crash, we recreate the chroot anyway.
        if self.cell.unreleased:
            command += ['--aptopt=Acquire::Check-Valid-Until "false"']
        command += [f"--include={wanted}", self.cell.suite, str(self.path)]
        command += [f"deb {mirror()} {self.cell.suite} main"]
        with log.open("ab") as output:
            done = subprocess.run(command, stdout=output, stderr=subprocess.STDOUT, check=False)
        if done.returncode:
            raise SetupError(f"mmdebstrap failed: see {log}")
        # Some releases' corosync packages rely on the init script to create this directory.
        (self.path / "var/lib/corosync").mkdir(exist_ok=True)
        # This file is normally written by the Debian installer, so no package provides it.
        (self.path / "etc/hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")
        marker.write_text(wanted)

    def _register_emulator(self) -> None:
        name = self.cell.emulator
        if not name or (_BINFMT / name).exists():
            return
        entry = BINFMT_ENTRIES / f"{name}.conf"
        if not (_BINFMT / "register").exists():
            subprocess.run(["mount", "-t", "binfmt_misc", "binfmt_misc", str(_BINFMT)], check=True)
        (_BINFMT / "register").write_text(entry.read_text())

    def import_from(self, directory: str, python: str) -> None:
        """Add a directory inside the chroot to Python's import path. `python` is a version such as "3.13".

        We use a .pth file because some tests override PYTHONPATH for their subprocesses.
        """
        local = self.path / f"usr/local/lib/python{python}/dist-packages"
        local.mkdir(parents=True, exist_ok=True)
        (local / "compat.pth").write_text(f"{directory}\n")

    def copy_host_program(self, program: str) -> None:
        """Copy a host program and its libraries into the chroot, so that it runs without emulation."""
        destination = Path("opt/lent")
        (self.path / destination).mkdir(parents=True, exist_ok=True)
        source = shutil.which(program)
        if not source:
            raise SetupError(f"{program} is not installed")
        listed = subprocess.run(["ldd", source], capture_output=True, text=True, check=True).stdout
        libraries = [Path(word) for word in listed.split() if word.startswith("/")]
        for file in (Path(source), *libraries):
            shutil.copy(file, self.path / destination / file.name)
        loader = next(file.name for file in libraries if file.name.startswith("ld-"))
        command = self.path / "usr/local/bin" / program
        run_loader = f"/{destination}/{loader} --library-path /{destination}"
        command.write_text(f'#!/bin/sh\nexec {run_loader} /{destination}/{program} "$@"\n')
        command.chmod(0o755)

    def command(self, argv: Sequence[str], binds: dict[Path, str] | None = None) -> list[str]:
        """Return a command line that runs `argv` in the chroot.

        `binds` maps host directories to their mount points in the chroot.
        """
        script = _ENTER.format(
            root=shlex.quote(str(self.path)),
            binds=bind_mount_commands(self.path, binds or {}),
            command=shlex.join(argv),
        )
        return ["unshare", "--mount", "--propagation", "private", "sh", "-c", script]

    def run(
        self, argv: Sequence[str], binds: dict[Path, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in the chroot, and wait for it to exit."""
        return subprocess.run(self.command(argv, binds), capture_output=True, text=True, check=False)


def bind_mount_commands(root: Path, binds: Mapping[Path, str]) -> str:
    """Return shell commands that bind-mount host directories under `root`."""
    lines = []
    for source, mount_point in binds.items():
        destination = shlex.quote(str(root / mount_point.lstrip("/")))
        lines += [f"mkdir -p {destination}", f"mount --rbind {shlex.quote(str(source))} {destination}"]
    return "\n".join(lines)


def export(checkout: Path) -> None:
    """Copy all files that git tracks to `checkout`, including any uncommitted changes."""
    if checkout.exists():
        shutil.rmtree(checkout)
    checkout.mkdir(parents=True)
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, check=True).stdout
    for name in filter(None, listed.decode().split("\0")):
        source = ROOT / name
        if source.is_file():
            target = checkout / name
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(source, target)
