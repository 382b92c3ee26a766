"""The process that holds a host's namespaces. When it exits, everything on the host is killed.

`python -m harness.keeper` forks a keeper for each host, which is ten times faster than starting Python
again. The keeper moves into new network and mount namespaces. Both are anonymous, so they disappear when
their last process exits.

The keeper reads commands from standard input as lines of JSON, and writes one line to standard output in
response to each. The test run holds the other ends of these pipes. When the test run exits, even because of
SIGKILL, the keeper sees EOF, kills its daemons and removes their leftover files. If the keeper itself is
killed, the kernel kills its daemons (PR_SET_PDEATHSIG), and the next test run uses their records in /dev/shm
to clean up.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import select
import signal
import socket
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

from . import leftovers
from .pidfd import pidfd_open, pidfd_send_signal

PR_SET_PDEATHSIG = 1  # linux/prctl.h
CLONE_NEWTIME, CLONE_NEWNS, CLONE_NEWNET = 0x80, 0x20000, 0x40000000  # linux/sched.h

_libc = ctypes.CDLL(None, use_errno=True)


def main() -> None:
    """Fork a keeper for each request on standard input, until the test run closes the socket."""
    # Have the kernel reap our children. libqb checks for a daemon with kill(pid, 0), so it would mistake a
    # zombie for a running daemon.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    # We may have inherited a host's network namespace from the test run. Leave it, so that we don't keep it
    # alive.
    _libc.unshare(CLONE_NEWNET)
    with socket.socket(fileno=0) as orders:
        while True:
            clock_ahead, streams, _, _ = socket.recv_fds(orders, 100, 3)
            if not clock_ahead:
                return
            if os.fork() == 0:
                break
            for stream in streams:
                os.close(stream)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    _keep(int(clock_ahead))


def _keep(clock_ahead: int) -> None:
    """Set up a host, and handle commands until standard input is closed."""
    _create_namespaces(clock_ahead)
    started: dict[int, int] = {}
    try:
        _answer({"ready": os.getpid()})
        for line in sys.stdin:
            _forget_the_dead(started)
            pid = _start(**json.loads(line))
            with contextlib.suppress(ProcessLookupError):  # dead already
                started[pid] = pidfd_open(pid)
            _answer({"pid": pid})
    finally:
        _end(started)


def _create_namespaces(clock_ahead: int) -> None:
    """Create the namespaces, with a loopback interface and a private /run for corosync's lock file."""
    if _libc.unshare(CLONE_NEWNET | CLONE_NEWNS | (CLONE_NEWTIME if clock_ahead else 0)) != 0:
        sys.exit(f"unshare: {os.strerror(ctypes.get_errno())}")
    if clock_ahead:
        Path("/proc/self/timens_offsets").write_text(f"monotonic {clock_ahead} 0")
    mount = "mount --make-rprivate / && mount -t tmpfs -o mode=755 tmpfs /run"
    subprocess.run(["sh", "-c", f"ip link set lo up && {mount}"], stdin=subprocess.DEVNULL, check=True)


def _answer(message: dict[str, int]) -> None:
    print(json.dumps(message), flush=True)


def _start(argv: list[str], log: str) -> int:
    keeper = os.getpid()
    pid = os.fork()
    if pid == 0:
        try:
            _become(argv, log, keeper)
        finally:
            os._exit(127)
    return pid


def _become(argv: list[str], log: str, keeper: int) -> NoReturn:
    """Exec the daemon in a newly forked child."""
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != keeper:
        os._exit(127)  # the keeper died before prctl took effect
    leftovers.record()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.chdir(Path(log).parent)
    try:
        os.execvp(argv[0], argv)
    except OSError as error:
        print(f"{argv[0]}: {error}", file=sys.stderr, flush=True)
    os._exit(127)


def _forget_the_dead(started: dict[int, int]) -> None:
    """Close the pidfds of daemons that have exited. A host may start thousands of daemons over time."""
    ended = select.poll()
    for pidfd in started.values():
        ended.register(pidfd, select.POLLIN)
    dead = {pidfd for pidfd, _ in ended.poll(0)}
    for pid in [pid for pid, pidfd in started.items() if pidfd in dead]:
        os.close(started.pop(pid))
        leftovers.remove(pid)


def _end(started: dict[int, int]) -> None:
    for pidfd in started.values():
        with contextlib.suppress(ProcessLookupError):
            pidfd_send_signal(pidfd, signal.SIGKILL)
    # As there are no zombies, this waits for the last child and then fails with ECHILD.
    with contextlib.suppress(ChildProcessError):
        os.waitpid(-1, 0)
    for pid in started:
        leftovers.remove(pid)


if __name__ == "__main__":
    main()
