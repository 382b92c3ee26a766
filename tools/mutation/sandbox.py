"""Runs a command in its own pid, network, IPC and mount namespaces.

The command sees no other process and no corosync. It has its own /dev/shm, /run, /tmp and /var/tmp. The root
file system, the checkout and the Python environment are read-only. This guards against accidents, not against
hostile code. There is no fallback: without namespaces, the command does not run.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]

_SETUP: Final = """
ip link set lo up
mount -t tmpfs -o mode=755 tmpfs /run

# Prepare the new /tmp elsewhere, because the directories that we need may be in the old one.
mkdir /run/tmp
mount -t tmpfs tmpfs /run/tmp
mkdir /run/tmp/mutated-tree
mount --no-canonicalize --bind . /run/tmp/mutated-tree
for directory in "$1" "$2" "$3"; do
    case $directory in
        /tmp/*) target=/run$directory ;;
        *) target=$directory ;;
    esac
    mkdir -p "$target"
    mount --rbind "$directory" "$target"
    mount -o remount,bind,ro "$target"
done
shift 3
mount --no-mtab --move /run/tmp /tmp
mount -t tmpfs tmpfs /var/tmp
mount -t tmpfs tmpfs /dev/shm
mount -o remount,bind,ro /

cd /tmp/mutated-tree
export PYTHONPATH="$PWD" TMPDIR=/tmp
# The shell remains as pid 1 and reaps orphans. When it exits, the kernel kills all other processes.
"$@" || exit $?
"""


def run(command: Sequence[str], tree: Path, timeout: float | None = None) -> subprocess.CompletedProcess[str]:
    """Run `command` in the directory `tree`, which it may modify. Its `stdout` includes standard error.

    Raises:
        subprocess.TimeoutExpired: After `timeout` seconds. All processes in the sandbox are killed.
    """
    unshare = ["unshare", "--pid", "--kill-child", "--mount-proc", "--net", "--ipc"]
    if os.geteuid() != 0:
        unshare.append("--map-root-user")
    read_only = [str(ROOT), sys.prefix, sys.base_prefix]
    return subprocess.run(
        ["setpriv", "--pdeathsig", "KILL", *unshare, "sh", "-euc", _SETUP, "sandbox", *read_only, *command],
        cwd=tree,
        env={**os.environ, "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        timeout=timeout,
        check=False,
        start_new_session=True,  # A process group can span pid namespaces.
    )
