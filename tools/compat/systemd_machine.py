"""An emulated Debian machine that runs systemd, with our Debian packages installed.

The machine boots from a disk image, and has no network by default. Its changes survive a reboot, but are
discarded when qemu exits. The first serial port is the console. The second accepts scripts from `Guest`.

To explore the image of the last `make compat CELLS=systemd` in a root shell, run this module. Ctrl-A X quits.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from .chroot import ROOT, Chroot, SetupError

IMAGE_VARIABLE = "SYSTEMD_IMAGE"
"""The environment variable that passes the directory of the image to the checks."""

_READY = b"ready"

# A request is a script in base64. The response is its exit status, followed by its output in base64.
_AGENT = f"""#!/bin/sh
stty raw -echo
echo
echo {_READY.decode()}
while read -r script; do
    sh -ec "$(echo "$script" | base64 --decode)" </dev/null >/run/agent.out 2>&1
    echo "$? $(base64 --wrap=0 /run/agent.out)"
done
"""

_AGENT_UNIT = """[Service]
ExecStart=/usr/local/sbin/agent
TTYPath=/dev/ttyS1
StandardInput=tty
"""


def build_image(chroot: Chroot, packages: Sequence[Path], image: Path) -> None:
    """Install `packages` in a copy of `chroot`, and write its disk and kernel to the directory `image`.

    Raises:
        SetupError: If the packages cannot be installed.
    """
    shutil.rmtree(image, ignore_errors=True)
    image.mkdir()
    copy = Chroot(replace(chroot.cell, name="copy"), image)
    subprocess.run(["cp", "--archive", chroot.path, copy.path], check=True)
    install = ["dpkg", "--install", *(f"/build/{package.name}" for package in packages)]
    installed = copy.run(install, {packages[0].parent: "/build"})
    if installed.returncode:
        raise SetupError(f"cannot install the packages: {installed.stderr.strip()}")

    agent = copy.path / "usr/local/sbin/agent"
    agent.write_text(_AGENT)
    agent.chmod(0o755)
    (copy.path / "etc/systemd/system/agent.service").write_text(_AGENT_UNIT)
    # Without this, systemd would take the machine for a first boot, and enable every unit.
    (copy.path / "etc/machine-id").write_text("1" * 32 + "\n")

    shutil.copy(copy.path / "vmlinuz", image / "kernel")
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", copy.path, image / "disk", "1G"], check=True)
    shutil.rmtree(copy.path)


def _qemu_command(image: Path, *kernel_arguments: str) -> list[str]:
    # Debian's cloud kernel has NVMe and ext4 built in, so it needs no initramfs.
    arguments = ["root=/dev/nvme0n1", "rootwait", "rw", "console=ttyS0", "quiet", "systemd.getty_auto=no"]
    arguments += ["mitigations=off", "init_on_alloc=0", "cryptomgr.notests", *kernel_arguments]
    command = ["qemu-system-x86_64", "-nodefaults", "-display", "none", "-m", "1024", "-nic", "none"]
    command += ["-drive", f"file={image / 'disk'},format=raw,if=none,id=disk,snapshot=on"]
    command += ["-device", "nvme,drive=disk,serial=disk"]
    command += ["-kernel", str(image / "kernel"), "-append", " ".join(arguments)]
    return command


class Guest:
    """Runs shell scripts in the machine, as root."""

    def __init__(self, qemu: subprocess.Popen[bytes]) -> None:
        assert qemu.stdin is not None
        assert qemu.stdout is not None
        self._requests = qemu.stdin
        self._responses = qemu.stdout

    def attempt(self, script: str) -> tuple[int, str]:
        """Run a script with `sh -e`, and return its exit status and its output."""
        self._send(script)
        status, _, output = self._receive().partition(b" ")
        return int(status), base64.b64decode(output).decode(errors="replace").strip()

    def run(self, script: str) -> str:
        """Run a script that must succeed, and return its output."""
        status, output = self.attempt(script)
        assert status == 0, f"exit status {status}: {script}\n{output}"
        return output

    def write(self, path: str, text: str) -> None:
        """Create or replace a file. It is executable if it starts with `#!`."""
        self.run(f"echo {base64.b64encode(text.encode()).decode()} | base64 --decode >{path}")
        if text.startswith("#!"):
            self.run(f"chmod +x {path}")

    def reboot(self) -> None:
        self._send("systemctl reboot")
        self.wait_for_boot()

    def wait_for_boot(self) -> None:
        while self._receive() != _READY:
            pass
        self.attempt("systemctl is-system-running --wait")

    def _send(self, script: str) -> None:
        self._requests.write(base64.b64encode(script.encode()) + b"\n")
        self._requests.flush()

    def _receive(self) -> bytes:
        line = self._responses.readline()
        if not line:
            raise EOFError("qemu has exited")
        return line.strip()


@contextlib.contextmanager
def boot(
    image: Path, qemu_options: Sequence[str] = (), log: str = "console.log", target: str = "default.target"
) -> Iterator[Guest]:
    """Run the machine during the block, then cut its power. Its journal goes to the file `log` in `image`."""
    kernel_arguments = [
        f"systemd.unit={target}",
        "systemd.wants=agent.service",
        "systemd.journald.forward_to_console=1",
    ]
    command = _qemu_command(image, *kernel_arguments)
    command += ["-serial", f"file:{image / log}", "-serial", "stdio", *qemu_options]
    command = ["setpriv", "--pdeathsig", "KILL", *command]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as qemu:
        try:
            guest = Guest(qemu)
            guest.wait_for_boot()
            yield guest
        finally:
            qemu.kill()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.compat.systemd_machine", description=__doc__)
    parser.add_argument("--directory", type=Path, default=ROOT / ".compat", help="where the chroots are kept")
    image = parser.parse_args().directory / "systemd.image"
    if not (image / "disk").exists():
        parser.error(f"there is no image in {image}; run 'make compat CELLS=systemd' first")
    command = _qemu_command(image, "systemd.debug_shell=ttyS0")
    subprocess.run([*command, "-serial", "mon:stdio"], check=False)


if __name__ == "__main__":
    main()
