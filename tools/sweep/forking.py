"""Runs a program on a node, in a forked process. Importing the package would cost more than a whole trial."""

from __future__ import annotations

import ctypes
import logging
import os
import random
import signal
import time
import traceback
from collections.abc import Callable
from pathlib import Path

from harness.host import Host
from harness.keeper import CLONE_NEWNET, CLONE_NEWNS, PR_SET_PDEATHSIG
from harness.pidfd import pidfd_open

_libc = ctypes.CDLL(None, use_errno=True)


def die_with(parent: int) -> None:
    """Have the kernel kill the calling process when its parent exits, even by SIGKILL."""
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def log(*words: object) -> None:
    """Write a line with a timestamp to the calling program's log."""
    line = " ".join([f"{time.time():.4f}", *map(str, words)])
    os.write(1, f"{line}\n".encode())


class ForkedProgram:
    """A function that runs on a host, and dies with us. Its output is appended to `log_path`."""

    def __init__(self, host: Host, log_path: Path, function: Callable[[], object]) -> None:
        parent = os.getpid()
        self.pid = os.fork()
        self._is_reaped = False
        if self.pid == 0:
            try:
                die_with(parent)
                _enter(host, log_path)
                _run(function)
            finally:
                os._exit(0)

    def is_running(self) -> bool:
        if not self._is_reaped:
            self._is_reaped = os.waitpid(self.pid, os.WNOHANG)[0] != 0
        return not self._is_reaped

    def signal(self, number: signal.Signals) -> None:
        if self.is_running():
            os.kill(self.pid, number)

    def close(self) -> None:
        """Kill the program, and wait for its exit."""
        if self.is_running():
            os.kill(self.pid, signal.SIGKILL)
            os.waitpid(self.pid, 0)
            self._is_reaped = True


def _enter(host: Host, log_path: Path) -> None:
    os.setsid()  # Ctrl-C is for the sweep.
    output = os.open(log_path, os.O_WRONLY | os.O_APPEND)
    os.dup2(output, 1)
    os.dup2(output, 2)
    root = os.open(host.path("/"), os.O_RDONLY)
    if _libc.setns(pidfd_open(host.pid), CLONE_NEWNET | CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), "setns")
    # Entering the mount namespace has left any chroot.
    os.fchdir(root)
    os.chroot(".")
    # A keeper only cleans up once all copies of its pipe are closed.
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))


def _run(function: Callable[[], object]) -> None:
    random.seed()
    logging.basicConfig(level=logging.INFO, format="%(created).4f log %(message)s", force=True)
    try:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        log("started")
        function()
    except (KeyboardInterrupt, SystemExit):
        pass
    except BaseException as error:
        traceback.print_exc()
        log("crashed", repr(error))
        return
    log("exited")
