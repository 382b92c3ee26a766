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
import traceback
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from . import leftovers
from .pidfd import pidfd_open

PR_SET_PDEATHSIG = 1  # linux/prctl.h
CLONE_NEWTIME, CLONE_NEWNS, CLONE_NEWNET = 0x80, 0x20000, 0x40000000  # linux/sched.h

_libc = ctypes.CDLL(None, use_errno=True)


def main() -> None:
    """Fork a keeper for each request on standard input, until the test run closes the socket."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Have the kernel reap the keepers.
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
    os._exit(0)  # Shutting down the interpreter would cost more than everything else that a keeper does.


@dataclass(frozen=True)
class _Child:
    pid: int
    log: str


def _keep(clock_ahead: int) -> None:
    """Set up a host, and handle commands until standard input is closed."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    _create_namespaces(clock_ahead)
    running: dict[int, _Child] = {}  # by pidfd
    exited: list[int] = []
    try:
        _answer({"ready": os.getpid()})
        while True:
            # Reap without delay. libqb checks for a daemon with kill(pid, 0), so it would mistake a zombie
            # for a running daemon.
            readable = _wait_readable([0, *running])
            for pidfd in readable & running.keys():
                exited.append(_reap(running.pop(pidfd)))
                os.close(pidfd)
            if 0 not in readable:
                continue
            # The test run waits for each response, so no second line can be left in the buffer.
            line = sys.stdin.readline()
            if not line:
                return
            while exited:
                leftovers.remove(exited.pop())
            command = json.loads(line)
            pid = _start(**command)
            running[pidfd_open(pid)] = _Child(pid, command["log"])
            _answer({"pid": pid})
    finally:
        for child in running.values():
            os.kill(child.pid, signal.SIGKILL)
        for child in running.values():
            os.waitpid(child.pid, 0)
            exited.append(child.pid)
        for pid in exited:
            leftovers.remove(pid)


def _wait_readable(descriptors: list[int]) -> set[int]:
    poll = select.poll()
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    return {descriptor for descriptor, _ in poll.poll()}


def status_file(log: Path, pid: int) -> Path:
    """Return the file that says how a process exited. It is complete once the process has been reaped."""
    return log.with_name(f"{log.name}.{pid}.status")


def _reap(child: _Child) -> int:
    """Record how a child exited, reap it, and return its pid."""
    info = os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert info
    if info.si_code == os.CLD_EXITED:
        status = f"exited with status {info.si_status}"
    else:
        status = f"was killed by signal {info.si_status} ({signal.strsignal(info.si_status)})"
    with contextlib.suppress(OSError):  # The test may have removed its directory already.
        status_file(Path(child.log), child.pid).write_text(status)
    os.waitpid(child.pid, 0)
    return child.pid


def _create_namespaces(clock_ahead: int) -> None:
    """Create the namespaces, with a loopback interface and a private /run for corosync's lock file."""
    if _libc.unshare(CLONE_NEWNET | CLONE_NEWNS | (CLONE_NEWTIME if clock_ahead else 0)) != 0:
        sys.exit(f"unshare: {os.strerror(ctypes.get_errno())}")
    if clock_ahead:
        Path("/proc/self/timens_offsets").write_text(f"monotonic {clock_ahead} 0", encoding="utf-8")
    mount = "mount --make-rprivate / && mount -t tmpfs -o mode=755 tmpfs /run"
    if "RUNTIME_DIRECTORY" in os.environ:  # Quorum devices use it instead of /run.
        mount += ' && mkdir -p "$RUNTIME_DIRECTORY" && mount -t tmpfs -o mode=755 tmpfs "$RUNTIME_DIRECTORY"'
    subprocess.run(["sh", "-c", f"ip link set lo up && {mount}"], stdin=subprocess.DEVNULL, check=True)


def _answer(message: dict[str, int]) -> None:
    print(json.dumps(message), flush=True)


def _start(argv: list[str], log: str) -> int:
    keeper = os.getpid()
    pid = os.fork()
    if pid == 0:
        try:
            _become(argv, log, keeper)
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(127)
    return pid


def _become(argv: list[str], log: str, keeper: int) -> NoReturn:
    """Exec the daemon in a newly forked child."""
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != keeper:
        os._exit(127)  # the keeper died before prctl took effect
    # Redirect first, so that the log explains any failure below.
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(output, 1)
    os.dup2(output, 2)
    leftovers.record()
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.chdir(Path(log).parent)
    try:
        os.execvp(argv[0], argv)
    except OSError as error:
        print(f"{argv[0]}: {error}", file=sys.stderr, flush=True)
    os._exit(127)


if __name__ == "__main__":
    main()
