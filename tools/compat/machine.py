"""Boots a cell's chroot in an emulated machine, with a kernel for the cell's architecture.

qemu-user is not sufficient, because it passes system calls to the host kernel. When a little-endian kernel
increments a counter of a big-endian process, as futex(FUTEX_WAKE_OP) does, it modifies the wrong byte. The
whole chroot is therefore packed into an initramfs, and qemu-system boots Debian's kernel with it. The machine
has no disk and no network. Its console goes to the cell's log, and carries the report between two markers.
"""

from __future__ import annotations

import base64
import gzip
import re
import shlex
import shutil
import subprocess
import zlib
from collections.abc import Mapping, Sequence
from pathlib import Path

from .cells import MACHINE_MODELS, Cell
from .chroot import SetupError, bind_mount_commands, mirror

_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
_APT = """
Dir::State::lists "{0}/lists";
Dir::State::status "/dev/null";
Dir::Cache "{0}/cache";
Dir::Etc::sourcelist "{0}/sources.list";
Dir::Etc::sourceparts "-";
APT::Architecture "{1}";
APT::Architectures "{1}";
"""

_INIT = """#!/bin/sh
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mkdir -p /dev/shm /dev/pts
for memory in /dev/shm /tmp /run; do mount -t tmpfs tmpfs $memory; done
mount -t devpts devpts /dev/pts
ln -sf /proc/self/fd /dev/fd
ip link set lo up
cd /checkout
env {environment} {command} 2>&1 | cat
echo {begin}
gzip -c {report} | base64
echo {end}
echo o >/proc/sysrq-trigger
sleep 60
"""
_BEGIN, _END = "=== report, compressed", "=== end of the report"

_INITRAMFS = """
set -e
{binds}
cd {root}
find . \\( -path './dev/*' -o -path ./usr/share/doc -o -path ./usr/share/man -o -path ./usr/share/locale \\
    -o -path ./var/lib/apt -o -path ./var/cache \\) -prune -o -print |
    cpio --create --format=newc --quiet >{initramfs}
"""


class Machine:
    """An emulated machine for the chroot of one cell."""

    def __init__(self, cell: Cell, root: Path, directory: Path) -> None:
        self._cell = cell
        self._root = root
        self._kernel = directory / f"{cell.name}.kernel"
        self._initramfs = directory / f"{cell.name}.initramfs"

    def create(self) -> None:
        """Download and unpack Debian's latest kernel, unless it is cached.

        Raises:
            SetupError: If the kernel cannot be downloaded.
        """
        if self._images():
            return
        shutil.rmtree(self._kernel, ignore_errors=True)
        for place in ("lists/partial", "cache/archives/partial"):
            (self._kernel / place).mkdir(parents=True)
        source = f"deb [signed-by={_KEYRING}] {mirror()} {self._cell.suite} main\n"
        (self._kernel / "sources.list").write_text(source)
        (self._kernel / "apt.conf").write_text(_APT.format(self._kernel, self._cell.arch))
        self._apt("apt-get", "update")
        depends = self._apt("apt-cache", "depends", self._cell.kernel)
        if not (newest := re.search(r"Depends: linux-image-(\S+)", depends)):
            raise SetupError(f"package {self._cell.kernel} not found in {self._cell.suite}")
        binary_package = f"linux-binary-{newest[1]}"  # The image's package only has dependencies.
        self._apt("apt-get", "download", binary_package)
        for package in self._kernel.glob("*.deb"):
            subprocess.run(["dpkg-deb", "--extract", str(package), str(self._kernel)], check=True)
        if not self._images():
            raise SetupError(f"{binary_package} contains no kernel image")

    def command(
        self, argv: Sequence[str], binds: Mapping[Path, str], environment: Mapping[str, str], report: Path
    ) -> list[str]:
        """Build the initramfs, and return the qemu command line that boots it.

        The guest runs `argv` in /checkout, prints the file `report`, and powers off. `binds` maps host
        directories to paths in the guest. They are copied, so the guest's changes are discarded.
        """
        checkout = next(source for source, place in binds.items() if place == "/checkout")
        init = checkout / "init"
        init.write_text(init_script(argv, environment, report))
        init.chmod(0o755)
        script = _INITRAMFS.format(
            binds=bind_mount_commands(self._root, binds),
            root=shlex.quote(str(self._root)),
            initramfs=shlex.quote(str(self._initramfs)),
        )
        subprocess.run(["unshare", "--mount", "--propagation", "private", "sh", "-c", script], check=True)
        model = MACHINE_MODELS[self._cell.arch]
        options = [*model.options, "-m", "3072", "-smp", "2", "-nographic", "-no-reboot", "-nic", "none"]
        options += ["-kernel", str(self._images()[-1]), "-initrd", str(self._initramfs)]
        options += ["-append", f"{model.kernel_arguments} panic=5 loglevel=3 rdinit=/checkout/init"]
        return [model.program, *options]

    def _images(self) -> list[Path]:
        return sorted(self._kernel.glob("usr/lib/modules/*/vmlinuz"))

    def _apt(self, *command: str) -> str:
        # apt's sandbox user has no write access to the download directory.
        sandbox = ["--option", "APT::Sandbox::User=root"]
        result = subprocess.run(
            [*command, *sandbox],
            cwd=self._kernel,
            env={"PATH": "/usr/bin:/bin:/usr/sbin:/sbin", "APT_CONFIG": str(self._kernel / "apt.conf")},
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode:
            raise SetupError(f"{shlex.join(command)}: {result.stderr.strip()}")
        return result.stdout


def init_script(argv: Sequence[str], environment: Mapping[str, str], report: Path) -> str:
    """Return the guest's init script."""
    return _INIT.format(
        environment=shlex.join(f"{name}={value}" for name, value in environment.items()),
        command=shlex.join(argv),
        begin=shlex.quote(_BEGIN),
        end=shlex.quote(_END),
        report=shlex.quote(str(report)),
    )


def last_report(console: bytes) -> bytes | None:
    """Extract the last report from the console output. Return None if it is missing or corrupt."""
    found = re.findall(
        rb"^%s\r?\n(.*?)^%s" % (_BEGIN.encode(), _END.encode()), console, re.MULTILINE | re.DOTALL
    )
    try:
        return gzip.decompress(base64.b64decode(found[-1])) if found else None
    except (ValueError, EOFError, OSError, zlib.error):
        return None  # Kernel messages were interleaved with the report.
