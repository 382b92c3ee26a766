"""Runs the examples for `run`, and the commands in docs/operations/run.md, on a real cluster."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from harness.cluster import Cluster
from harness.host import ROOT, Host
from harness.markdown import code_blocks
from harness.waiting import DEADLINE, eventually

pytestmark = pytest.mark.extended

EXAMPLE = ROOT / "examples" / "run" / "floating-address"
ETH_P_ALL = 3


@pytest.mark.parametrize("address", ["192.0.2.77/24", "2001:db8::77/64"])
def test_floating_ip_is_added_and_removed(cluster3: Cluster, address: str) -> None:
    """The address is announced, has a limited lifetime, and is removed on exit."""
    here, neighbour = cluster3[1], cluster3[2]
    ip = ipaddress.ip_interface(address).ip

    def shown() -> str:
        return here.run(["ip", "address", "show", "dev", "eth0"], check=True).stdout

    with neighbour.namespace():
        frames = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
    with frames:
        frames.settimeout(DEADLINE)
        frames.bind(("eth0", ETH_P_ALL))
        with subprocess.Popen(
            here.host.command([str(EXAMPLE), address, "eth0"]), start_new_session=True
        ) as script:
            try:
                while not is_announcement(frames.recv(2000), ip):
                    pass
                assert f"{address} " in shown()
                # The lifetime counts down between renewals.
                eventually(lambda: re.search("valid_lft [45]sec", shown()), otherwise=shown)
            finally:
                script.terminate()
        eventually(lambda: f"{address} " not in shown())


@pytest.mark.parametrize("name", ["SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2"])
def test_signal_removes_floating_ip(host: Host, tmp_path: Path, name: str) -> None:
    """`run` releases the lock when the script exits, so the address must be gone by then."""
    signum = signal.Signals[name]

    def has_address() -> bool:
        return "192.0.2.77" in host.run(["ip", "address", "show", "dev", "lo"], check=True).stdout

    argv = host.command(
        ["env", "--default-signal", f"--chdir={tmp_path}", str(EXAMPLE), "192.0.2.77/32", "lo"]
    )
    with subprocess.Popen(argv, start_new_session=True) as script:
        try:
            eventually(has_address)
            script.send_signal(signum)
            assert script.wait(DEADLINE) == -signum
            assert not has_address()
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(script.pid, signal.SIGKILL)


def test_documented_commands_run(cluster3: Cluster, tmp_path: Path) -> None:
    """The programs are replaced with stubs that print their arguments."""
    for name in ("my-service", "docker"):
        program = tmp_path / name
        program.write_text('#!/bin/sh\necho "$(basename "$0") $*"\n')
        program.chmod(0o755)
    path = "PATH=" + shlex.quote(f"{tmp_path}:{Path(sys.executable).parent}") + ":$PATH"
    scripts = code_blocks((ROOT / "docs" / "operations" / "run.md").read_text(), "sh")
    commands = [script.splitlines()[0] for script in scripts if script.startswith("votequorum-ipc ")]
    # A first takeover takes too long for this test. tests/docs/test_lock.py runs an example with a lock.
    commands = [command for command in commands if "--lock" not in command]
    printed = [cluster3[1].run(["sh", "-c", f"{path} {command}"], check=True).stdout for command in commands]
    assert printed == [
        "my-service --its-options\n",
        "docker run --rm --name db postgres\ndocker rm --force db\n",
    ]


def is_announcement(frame: bytes, ip: ipaddress.IPv4Address | ipaddress.IPv6Address) -> bool:
    """Return whether this frame tells neighbors which MAC address now has `ip`."""
    mac = frame[6:12]
    if ip.version == 4:
        return frame[12:14] == b"\x08\x06" and frame[22:32] == mac + ip.packed
    advertisement = frame[54:]
    return (
        frame[20] == socket.IPPROTO_ICMPV6
        and advertisement[0] == 136
        and advertisement[8:] == ip.packed + b"\x02\x01" + mac
    )
