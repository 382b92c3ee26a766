"""Find the descendants and ancestors of a process through /proc.

/proc isn't always available: a chroot, for example, may not have it mounted. It can also belong to an outer
pid namespace (e.g. after `unshare --pid --fork`), in which case it lists our processes under different pids.
If it is mounted with `hidepid`, it hides some of them. See proc(5) and pid_namespaces(7).
"""

from __future__ import annotations

import collections
import contextlib
import os
from pathlib import Path

from .._util.proc_stat import read_stat


def own_proc_pid() -> int | None:
    """Return the pid under which /proc lists this process, or None if it is not listed."""
    try:
        return int(Path("/proc/self").readlink().name)
    except OSError:
        return None


def has_own_proc() -> bool:
    """Return whether /proc belongs to the pid namespace of this process."""
    return own_proc_pid() == os.getpid()


def may_hide_processes() -> bool:
    """Return whether /proc may lack some processes of our pid namespace, or list them under other pids."""
    try:
        mounts = Path("/proc/self/mounts").read_bytes()
    except OSError:
        return True
    # The kernel omits this option if it is off.
    return b"hidepid=" in mounts or not has_own_proc()


def is_visible(pid: int) -> bool:
    """Return whether /proc describes a process under this pid."""
    return has_own_proc() and _parent_of(pid) is not None


def own_lineage() -> list[int]:
    """Return this process and its visible ancestors, with the pids that they have in /proc."""
    proc_pid = own_proc_pid()
    if proc_pid is None:
        return [os.getpid(), os.getppid()]
    lineage = [proc_pid]
    while parent := _parent_of(lineage[-1]):
        lineage.append(parent)
    return lineage


def own_descendants() -> list[int]:
    """Return the pids of the descendants of this process that /proc reveals, parents first.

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
        with contextlib.suppress(OSError, IndexError):  # The process has exited, or is hidden.
            pids.append(_pids_by_namespace(descendant)[own_level])
    return pids


def descendants_of(ancestor: int) -> list[int]:
    """Return the descendants of a process, parents first.

    This function takes and returns pids as they appear in /proc, which may belong to an outer pid namespace.
    """
    visible_children = collections.defaultdict(list)
    for directory in Path("/proc").iterdir():
        if directory.name.isdecimal():
            pid = int(directory.name)
            visible_children[_parent_of(pid)].append(pid)

    needs_lists = may_hide_processes()
    found = [ancestor]
    seen = {ancestor}
    for pid in found:
        children = visible_children[pid]
        if needs_lists:
            children.extend(_listed_children(pid))
        for child in children:
            if child not in seen:
                seen.add(child)
                found.append(child)
    return found[1:]


def listed_descendants(ancestor: int) -> list[int]:
    """Like `descendants_of`, but much faster. It may miss some or all of them; see `_listed_children`."""
    found = [ancestor]
    for pid in found:
        found.extend(_listed_children(pid))
    return found[1:]


def _parent_of(proc_pid: int) -> int | None:
    """Return the parent of a process, or None if the process has exited or is hidden."""
    stat = read_stat(proc_pid)
    if stat is None:
        return None
    return stat.parent


def _listed_children(proc_pid: int) -> list[int]:
    """Return the children that /proc lists for a visible process, which include the hidden ones.

    This can't replace a scan. The list needs CONFIG_PROC_CHILDREN, and may omit a child while another exits.
    """
    try:
        threads = list(Path(f"/proc/{proc_pid}/task").iterdir())
    except OSError:
        return []
    children: list[int] = []
    for thread in threads:
        with contextlib.suppress(OSError):
            children.extend(map(int, (thread / "children").read_bytes().split()))
    return children


def _pids_by_namespace(proc_pid: int) -> list[int]:
    """Return a process's pid in each nested pid namespace, starting with the one that /proc belongs to."""
    for line in Path(f"/proc/{proc_pid}/status").read_bytes().splitlines():
        if line.startswith(b"NSpid:"):
            return [int(pid) for pid in line.split()[1:]]
    return []
