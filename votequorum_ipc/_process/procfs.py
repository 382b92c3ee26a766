"""Find the descendants of a process through /proc.

/proc isn't always available: a chroot, for example, may not have it mounted. It can also belong to an outer
pid namespace (e.g. after `unshare --pid --fork`), in which case it lists our processes under different pids.
See proc(5) and pid_namespaces(7).
"""

from __future__ import annotations

import collections
import contextlib
import os
from pathlib import Path


def own_proc_pid() -> int | None:
    """Return the pid under which /proc lists this process, or None if it is not listed."""
    try:
        return int(Path("/proc/self").readlink().name)
    except OSError:
        return None


def has_own_proc() -> bool:
    """Return whether /proc belongs to the pid namespace of this process."""
    return own_proc_pid() == os.getpid()


def own_descendants() -> list[int]:
    """Return the pids of all descendants of this process, parents first.

    If /proc isn't mounted, the list is empty.
    """
    proc_pid = own_proc_pid()
    if proc_pid is None:
        return []
    proc_pids = descendants_of(proc_pid)
    if proc_pid == os.getpid():
        return proc_pids

    own_level = len(_pids_by_namespace(proc_pid)) - 1
    pids = []
    for descendant in proc_pids:
        with contextlib.suppress(OSError, IndexError):  # The process has exited.
            pids.append(_pids_by_namespace(descendant)[own_level])
    return pids


def descendants_of(ancestor: int) -> list[int]:
    """Return all descendants of a process, parents first.

    This function takes and returns pids as they appear in /proc, which may belong to an outer pid namespace.
    """
    children = collections.defaultdict(list)
    for directory in Path("/proc").iterdir():
        if not directory.name.isdecimal():
            continue
        try:
            stat = (directory / "stat").read_bytes()
        except OSError:  # The process has exited.
            continue
        # The command name is in parentheses and may contain any character.
        fields = stat.rpartition(b")")[2].split()
        parent = int(fields[1])
        children[parent].append(int(directory.name))

    found = [ancestor]
    for pid in found:
        found.extend(children[pid])
    return found[1:]


def _pids_by_namespace(proc_pid: int) -> list[int]:
    """Return a process's pid in each nested pid namespace, starting with the one that /proc belongs to."""
    for line in Path(f"/proc/{proc_pid}/status").read_bytes().splitlines():
        if line.startswith(b"NSpid:"):
            return [int(pid) for pid in line.split()[1:]]
    return []
