"""Linux clocks, timers and process attributes that the standard library does not expose.

See clock_gettime(2), timer_create(2), timer_settime(2), prctl(2), linux/prctl.h and asm-generic/siginfo.h.
"""

from __future__ import annotations

import ctypes
import math
import os
import signal
import struct
import time
from typing import Final

_libc = ctypes.CDLL(None, use_errno=True)


def _find_timer_library(libc: ctypes.CDLL) -> ctypes.CDLL:
    """Return the library that provides POSIX timers. Before glibc 2.34, they were in librt."""
    if hasattr(libc, "timer_create"):
        return libc
    return ctypes.CDLL("librt.so.1", use_errno=True)


_timers = _find_timer_library(_libc)

_SIGEV_SIGNAL: Final = 0
_TIMER_ABSTIME: Final = 1
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36

_EXIT_SIGNAL: Final = signal.SIGRTMAX - 1
"""Takes the place of SIGKILL for pid 1."""

_SIGEVENT: Final = struct.Struct("Pii48x")
"""`struct sigevent`: sigev_value, sigev_signo, sigev_notify and padding."""

_ITIMERSPEC: Final = struct.Struct("4l")
"""`struct itimerspec`: it_interval and it_value, each in seconds and nanoseconds."""


def boottime() -> float:
    """Return the number of seconds since boot, including time spent in suspend (`CLOCK_BOOTTIME`)."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def suspended() -> float:
    """Return how many seconds the machine has spent suspended since boot.

    If this value has increased, the other nodes may have formed a new membership while this node was
    suspended, and the local corosync may not have noticed yet.
    """
    return boottime() - time.monotonic()


class KillTimer:
    """A kernel timer that sends a signal to this process, even if the process is blocked or stopped.

    Forked children do not inherit the timer.

    Args:
        signum: The signal to send.

    Raises:
        OSError: The user has too many timers, or a seccomp filter denies timer_create(2).
    """

    def __init__(self, signum: int = signal.SIGKILL) -> None:
        event = _SIGEVENT.pack(0, signum, _SIGEV_SIGNAL)
        self._timer = ctypes.c_void_p()
        _check(_timers.timer_create(time.CLOCK_BOOTTIME, event, ctypes.byref(self._timer)))

    def set(self, deadline: float) -> None:
        """Arm the timer for `deadline`, a `boottime` value, or disarm it if `deadline` is infinite."""
        # To timer_settime(), 0 means "disarm". A deadline that has already passed must fire immediately, so
        # we round it up to at least 1 ns.
        nanoseconds = 0
        if math.isfinite(deadline):
            nanoseconds = max(int(deadline * 1e9), 1)
        spec = _ITIMERSPEC.pack(0, 0, *divmod(nanoseconds, 10**9))
        _check(_timers.timer_settime(self._timer, _TIMER_ABSTIME, spec, None))

    def close(self) -> None:
        _timers.timer_delete(self._timer)


def prepare_fatal_signal() -> int:
    """Return a signal with which a `KillTimer` can end this process, without running any Python code.

    The kernel discards a SIGKILL that pid 1, such as a container's main process, sends to itself. pid 1 only
    gets signals that it handles (pid_namespaces(7)), so we make _exit(2) the handler of a spare one. The exit
    status is then that signal's number.
    """
    if os.getpid() != 1:
        return signal.SIGKILL
    _libc.signal(_EXIT_SIGNAL, _libc._exit)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {_EXIT_SIGNAL})  # An init often blocks all signals.
    return _EXIT_SIGNAL


def become_subreaper() -> None:
    """Become a subreaper, so that orphaned descendants are reparented to this process instead of init.

    Raises:
        OSError: A seccomp filter or an emulator denies prctl(2).
    """
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent() -> None:
    """Have the kernel send SIGKILL to this process when its parent exits.

    Raises:
        OSError: A seccomp filter or an emulator denies prctl(2).
    """
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _prctl(option: int, argument: int) -> None:
    unused = ctypes.c_ulong(0)
    _check(_libc.prctl(option, ctypes.c_ulong(argument), unused, unused, unused))


def _check(result: int) -> None:
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
