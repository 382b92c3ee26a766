"""Linux's clocks, timers and process attributes, as far as Python lacks them; through the C library.

Sources: clock_gettime(2), timer_create(2), timer_settime(2), prctl(2), linux/prctl.h, asm-generic/siginfo.h.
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


def _library_of_timers(libc: ctypes.CDLL) -> ctypes.CDLL:
    """The C library; before glibc 2.34 its timers were in another one."""
    return libc if hasattr(libc, "timer_create") else ctypes.CDLL("librt.so.1", use_errno=True)


_timers = _library_of_timers(_libc)

_SIGEV_SIGNAL: Final = 0
_TIMER_ABSTIME: Final = 1
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36

_SIGEVENT: Final = struct.Struct("Pii48x")
"""`struct sigevent`: a value, the signal, how to notify, and padding."""

_ITIMERSPEC: Final = struct.Struct("4l")
"""`struct itimerspec`: interval and time, each in seconds and nanoseconds."""


def boottime() -> float:
    """Seconds since the machine was started. This clock also counts while the machine is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def suspended() -> float:
    """For how many seconds the machine has been suspended since it was started.

    When this has grown, the other nodes may have gone on without this one. corosync does not know that yet.
    """
    return boottime() - time.monotonic()


class KillTimer:
    """Lets the kernel kill this process at a time, whatever the process does then, also if it is stopped.
    Or sends another signal. A forked child does not have the timer.
    """

    def __init__(self, number: int = signal.SIGKILL) -> None:
        """Raises `OSError` if the kernel has no timer left for this user."""
        event = _SIGEVENT.pack(0, number, _SIGEV_SIGNAL)
        self._timer = ctypes.c_void_p()
        _check(_timers.timer_create(time.CLOCK_BOOTTIME, event, ctypes.byref(self._timer)))

    def set(self, when: float) -> None:
        """Kill at `when`, on the clock of `boottime`. This replaces an earlier time; infinity means never."""
        # A time of 0 stops the timer. One that has passed makes it go off at once.
        nanoseconds = 0 if math.isinf(when) else max(int(when * 1e9), 1)
        spec = _ITIMERSPEC.pack(0, 0, *divmod(nanoseconds, 10**9))
        _check(_timers.timer_settime(self._timer, _TIMER_ABSTIME, spec, None))

    def close(self) -> None:
        _timers.timer_delete(self._timer)


def adopt_orphans() -> None:
    """Become the parent of every descendant whose own parent ends (a "subreaper")."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent() -> None:
    """Get SIGKILL when the parent ends."""
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _prctl(option: int, argument: int) -> None:
    _check(_libc.prctl(option, *map(ctypes.c_ulong, (argument, 0, 0, 0))))


def _check(result: int) -> None:
    if result:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
