"""Build the Debian packages, check them with lintian, then install and test them. Used by `make deb`.

The packages are built in a Debian 13 chroot that contains only the Build-Depends, and installed in another
that contains only their runtime dependencies, so an undeclared dependency causes a failure. Debian 12 is not
supported, because its Python is too old.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from .cells import Cell, Mode
from .chroot import ROOT, Chroot, SetupError, export

SUITE = "trixie"
"""Debian 13: the first release whose trio is new enough."""

_TOOLS = ("build-essential", "lintian")
_RELATION = re.compile(r"^ *([a-z0-9][a-z0-9.+-]+)")
_LINTIAN = "lintian --allow-root --fail-on error,warning *.changes"

_SMOKE_TEST = """
set -eu
dpkg -i /build/*.deb >/dev/null
cd /
votequorum-ipc --version
python3 -c 'import votequorum_ipc.blocking, votequorum_ipc.testing'
mkfifo /tmp/commands
votequorum-ipc serve --immediate </tmp/commands >/tmp/served &
serve=$!
exec 3>/tmp/commands
until grep -q 'quorate ' /tmp/served; do sleep 0.1; done
votequorum-ipc status
kill $serve
systemd-analyze verify /usr/lib/systemd/system/votequorum-exporter.service
touch /etc/default/votequorum-qdevice-disk
cp /usr/lib/systemd/system/votequorum-qdevice@.service /tmp/votequorum-qdevice@disk.service
systemd-analyze verify /tmp/votequorum-qdevice@disk.service
test ! -e /etc/systemd/system/multi-user.target.wants/votequorum-exporter.service
bash -c '. /usr/share/bash-completion/completions/votequorum-ipc; complete -p votequorum-ipc'
test -e /usr/share/zsh/vendor-completions/_votequorum-ipc
test -e /usr/share/fish/vendor_completions.d/votequorum-ipc.fish
man -w votequorum-ipc
dpkg -r votequorum-ipc python3-votequorum-ipc >/dev/null
test ! -e /usr/bin/votequorum-ipc
"""
"""Exercises the installed packages. It runs in an empty network namespace."""


def build_depends(control: str) -> list[str]:
    """Return the packages in Build-Depends, except the virtual dh-sequence-* packages."""
    return [name for name in _relations(control, "Build-Depends") if not name.startswith("dh-sequence-")]


def _relations(control: str, field: str) -> list[str]:
    """Return the package names in a control field, without versions and substitution variables."""
    found = re.search(rf"^{field}:((?:.*\n)(?: .*\n)*)", control, re.MULTILINE)
    relations = found[1].replace("\n", " ").split(",") if found else []
    return [name[1] for relation in relations if (name := _RELATION.match(relation))]


class Builder:
    """Builds and tests the packages in a working directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._log = directory / "package.log"
        self._built = directory / "package"

    def build(self) -> list[Path]:
        """Build the packages, run lintian, and return the .deb files.

        Raises:
            SetupError: If the build or lintian fails.
        """
        control = (ROOT / "debian/control").read_text()
        required = ["debhelper", "dh-python", *_TOOLS]
        required += [name for name in build_depends(control) if name != "debhelper-compat"]
        chroot = self._chroot("package-build", required)
        shutil.rmtree(self._built, ignore_errors=True)
        export(self._built / "votequorum-ipc")
        script = f"cd /build/votequorum-ipc && dpkg-buildpackage -us -uc && cd .. && {_LINTIAN}"
        self._run(chroot, script, "the package build failed")
        return sorted(self._built.glob("*.deb"))

    def install(self, packages: Sequence[Path]) -> str:
        """Install the packages, run the smoke test, and return its output.

        Raises:
            SetupError: If the installation or the test fails.
        """
        ours = {package.name.split("_")[0] for package in packages}
        required = {"man-db", "systemd"}
        for package in packages:
            field = ["dpkg-deb", "--field", str(package), "Depends", "Recommends"]
            output = subprocess.run(field, capture_output=True, text=True, check=True).stdout
            required |= {*_relations(output + "\n", "Depends"), *_relations(output + "\n", "Recommends")}
        chroot = self._chroot("package-install", sorted(required - ours))
        return self._run(chroot, _SMOKE_TEST, "the smoke test failed")

    def _chroot(self, name: str, packages: Sequence[str]) -> Chroot:
        cell = Cell(name, "Debian 13", Mode.PACKAGE, (), SUITE, packages=tuple(packages))
        chroot = Chroot(cell, self._directory)
        print(f"preparing {chroot.path}", flush=True)
        chroot.create(self._log)
        return chroot

    def _run(self, chroot: Chroot, script: str, problem: str) -> str:
        command = chroot.command(["sh", "-c", script], {self._built: "/build"})
        with self._log.open("a+") as log:
            start = log.seek(0, os.SEEK_END)
            result = subprocess.run(
                ["unshare", "--net", *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                check=False,
            )
            log.seek(start)
            output = log.read()
        if result.returncode:
            raise SetupError(f"{problem}; see {self._log}:\n{output}")
        return output


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.compat.package", description=__doc__)
    parser.add_argument("--directory", type=Path, default=ROOT / ".compat", help="directory for the chroots")
    parser.add_argument("--out", type=Path, default=ROOT / "dist", help="output directory for the packages")
    arguments = parser.parse_args()
    arguments.directory.mkdir(parents=True, exist_ok=True)
    builder = Builder(arguments.directory.resolve())
    try:
        packages = builder.build()
        print(builder.install(packages), end="")
    except (SetupError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(str(error))
    arguments.out.mkdir(parents=True, exist_ok=True)
    for package in packages:
        print(shutil.copy(package, arguments.out))


if __name__ == "__main__":
    main()
