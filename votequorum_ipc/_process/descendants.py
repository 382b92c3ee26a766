"""Find the descendants of this process, including those that /proc hides.

With `hidepid`, /proc hides a process from its own user if it has a file capability or is not dumpable. We can
still signal such a process, and we reach it in one of these ways:

- We have started it, so we know its pid.
- Its parent is visible, and /proc lists the parent's children.
- It is in the process group of a hidden process that we know. Commands start in a new session, so such a
  group only contains descendants.
- Its parent has exited, and we have adopted it. We can always find our own children, if necessary by trying
  every pid.

A subreaper that kills what it finds until it has no children left therefore reaches every descendant.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Collection
from pathlib import Path
from typing import Final, NamedTuple

from .procfs import is_visible

_PID_LIMIT: Final = 1 << 22
"""PID_MAX_LIMIT in linux/threads.h."""


class Descendant(NamedTuple):
    """A descendant process, at the time of a scan."""

    pid: int
    is_hidden: bool
    """Whether /proc hides the process, so that we may not know its children."""
    session: int | None = None
    group: int | None = None
    """The process group. Like `session`, it is None if it is unknown or may contain unrelated processes."""

    @classmethod
    def of(cls, pid: int, *, may_be_hidden: bool) -> Descendant | None:
        """Inspect a process. Return None if it no longer exists."""
        is_hidden = may_be_hidden and not is_visible(pid)
        try:
            # If the process calls setsid(2) in between, its new group must not appear in its old session.
            group = os.getpgid(pid)
            session = os.getsid(pid)
        except ProcessLookupError:
            return None
        except PermissionError:  # A security module has denied the call.
            return cls(pid, is_hidden)
        # No descendant has created these sessions. Session 0 belongs to an outer pid namespace.
        if session in (0, 1, os.getsid(0)) or group == os.getpgid(0):
            return cls(pid, is_hidden)
        return cls(pid, is_hidden, session, group)


def signal_targets(descendants: Collection[Descendant], leaders: Collection[int]) -> list[int]:
    """Return the pids to pass to kill(2), so that each process gets a signal only once.

    A process group may have members that we don't know if it contains a hidden process, or one of `leaders`.
    Such a group is represented by one negative pid. We list the other processes individually, so that they
    get the signal even if they are just leaving their group.
    """
    groups = {each.group for each in descendants if each.is_hidden or each.pid in leaders}
    targets = []
    for each in descendants:
        if each.group is not None and each.group in groups:
            targets.append(-each.group)
        else:
            targets.append(each.pid)
    return list(dict.fromkeys(targets))


def is_child(pid: int) -> bool:
    """Return whether a process is a child of this process. Don't reap it."""
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def search_for_child(first_pid: int) -> int | None:
    """Find one child of this process without /proc, by trying each pid in the order of their allocation.

    This can take more than ten seconds if the child's pid is millions away from `first_pid`.
    """
    pids = itertools.chain(range(first_pid, _pid_max()), range(1, first_pid))
    return next(filter(is_child, pids), None)


def _pid_max() -> int:
    with contextlib.suppress(OSError):
        return int(Path("/proc/sys/kernel/pid_max").read_bytes())
    return _PID_LIMIT
