"""Run `corosync-vqsim`, which simulates a cluster using corosync's own votequorum code.

With `-n`, vqsim prints each node's quorum decisions as they happen. It does not signal that a command has
finished, so we wait until its output has been quiet for a while before we send the next command.

In corosync 3.1.7, vqsim's `-c` option rejects every path. We therefore bind-mount the configuration over
/etc/corosync in a private mount namespace. We also mount an empty state directory, where
expected_votes_tracking can store its file. We use `stdbuf` to make vqsim's output line-buffered.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from ...cluster import ClusterConfig
from ...cluster.options import quorum_lines
from .script import delay_after

_EXIT_TIMEOUT: Final = 10.0
"""Seconds to wait for vqsim to exit. We prefer not to kill it, because that can leave a zombie behind."""

_START_SCRIPT: Final = (
    'mount --bind "$1" /etc/corosync && mount -t tmpfs tmpfs /var/lib/corosync && '
    'cd "$1" && exec stdbuf -oL corosync-vqsim -n'
)


def why_unavailable() -> str:
    """Return the reason why vqsim can't run on this machine, or an empty string if it can run."""
    for program in ("corosync-vqsim", "unshare", "stdbuf"):
        if shutil.which(program) is None:
            return f"{program} is not installed"
    for directory in ("/etc/corosync", "/var/lib/corosync"):
        if not Path(directory).is_dir():
            return f"the directory {directory} does not exist"
    probe = [*_unshare_command(), "sh", "-c", "mount -t tmpfs tmpfs /var/lib/corosync"]
    if subprocess.run(probe, check=False, capture_output=True).returncode != 0:
        return "cannot create a private mount namespace"
    return ""


def vqsim_command(config: ClusterConfig, directory: Path) -> list[str]:
    """Write a corosync.conf to `directory`, and return the command that starts vqsim with it."""
    # We leave out the nodes' addresses, because otherwise vqsim would start the nodes automatically.
    lines = ["totem {", "version: 2", "}", "logging {", "to_syslog: no", "}", "nodelist {"]
    for node in config.nodes:
        lines += ["node {", f"nodeid: {node.nodeid}", f"quorum_votes: {node.votes}", "}"]
    lines.append("}")
    lines += quorum_lines(config)
    (directory / "corosync.conf").write_text("\n".join(lines) + "\n", encoding="utf-8")
    return [*_unshare_command(), "sh", "-c", _START_SCRIPT, "sh", str(directory)]


def run_vqsim(config: ClusterConfig, commands: Iterable[str], idle_time: float) -> str:
    """Run commands in vqsim and return its output.

    We assume that a command has finished once vqsim has been silent for `idle_time` seconds.
    """
    with tempfile.TemporaryDirectory(prefix="vqsim-") as directory:
        log = Path(directory, "log")
        argv = vqsim_command(config, Path(directory))
        with (
            log.open("wb") as output,
            subprocess.Popen(argv, bufsize=0, stdin=subprocess.PIPE, stdout=output, stderr=output) as vqsim,
        ):
            assert vqsim.stdin is not None
            try:
                for command in commands:
                    vqsim.stdin.write(f"{command}\n".encode())
                    time.sleep(delay_after(command))
                    _wait_until_idle(log, idle_time)
                vqsim.communicate(b"exit\n", _EXIT_TIMEOUT)
            except (BrokenPipeError, subprocess.TimeoutExpired):
                pass  # vqsim's output explains what went wrong, and the caller will print it.
            finally:
                vqsim.kill()
        return log.read_text(encoding="utf-8", errors="replace")


def _wait_until_idle(log: Path, idle_time: float) -> None:
    while True:
        size = log.stat().st_size
        time.sleep(idle_time)
        if log.stat().st_size == size:
            return


def _unshare_command() -> list[str]:
    """Return a command prefix that creates mount and pid namespaces.

    Without the pid namespace, vqsim's node processes would keep running after vqsim exits.
    """
    command = ["unshare", "--mount", "--pid", "--fork", "--kill-child"]
    if os.geteuid() != 0:
        command.append("--map-root-user")
    return command
