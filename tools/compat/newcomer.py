"""Makes this machine look like a newcomer's: a container without corosync, a compiler or namespaces.

Commands see this machine's files and network, so that pip works, but an overlay hides parts of /usr.
"""

from __future__ import annotations

import os
import shutil
import stat
import subprocess
from pathlib import Path

from .chroot import ROOT

_LIBRARIES = ("qb", "corosync_common", "votequorum", "quorum", "cmap", "cfg", "cpg")

_ENTER = """
set -e
directory=$1; shift
mount --rbind / "$directory/root"
mount -t overlay -o "lowerdir=$directory/hidden:/usr" overlay "$directory/root/usr"
mount -t proc proc "$directory/root/proc"
mount -t tmpfs tmpfs "$directory/root/dev/shm"
# The kernel doesn't let a process in a chroot create a user namespace.
exec chroot "$directory/root" env --chdir="$PWD" "$@"
"""


def prepare(directory: Path) -> None:
    """Create the mount point and the overlay's upper layer in `directory`."""
    (directory / "root").mkdir(parents=True, exist_ok=True)
    layer = directory / "hidden"
    if layer.exists():
        shutil.rmtree(layer)
    for path in _files_to_hide():
        whiteout = layer / path.relative_to("/usr")
        whiteout.parent.mkdir(parents=True, exist_ok=True)
        os.mknod(whiteout, stat.S_IFCHR)


def command(directory: Path, argv: list[str]) -> list[str]:
    """Wrap a command so that it runs as pid 1 of the container that `prepare` has set up."""
    return ["unshare", "--mount", "--pid", "--kill-child", "sh", "-c", _ENTER, "sh", str(directory), *argv]


def _files_to_hide() -> set[Path]:
    """Return corosync's libraries, and the files below /usr of the packages that `make test-all` installs."""
    packages = subprocess.check_output([ROOT / "tools/install-test-deps", "--list"], text=True).split()
    # dpkg-query fails if a package is missing, but still lists the others.
    listed = subprocess.run(["dpkg-query", "--listfiles", *packages], capture_output=True, text=True).stdout
    paths = [Path(line) for line in listed.splitlines() if line.startswith("/")]
    for name in _LIBRARIES:
        paths += Path("/usr/lib").glob(f"*/lib{name}.so*")
    # /bin, /sbin and /lib are links into /usr.
    files = {path.parent.resolve() / path.name for path in paths if not path.is_dir()}
    return {file for file in files if file.is_relative_to("/usr")}
