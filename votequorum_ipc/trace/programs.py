"""Uses /proc to find out which program a process is running."""

from __future__ import annotations

import pwd
from typing import Final

from .._util.proc_stat import read_stat
from .messages import Program

_MAX_FILE_SIZE: Final = 2048
_MAX_ANCESTORS: Final = 3

UNKNOWN_NAME: Final = "?"


def program(pid: int) -> Program:
    """Describe a process.

    If we can't read a field, for example because the process has exited, we leave it empty.
    """
    arguments = _read_proc(pid, "cmdline").rstrip("\0").split("\0")
    name = _comm(pid)
    executable = arguments[0].rpartition("/")[2]
    # The kernel truncates comm to 15 bytes.
    if name and executable.startswith(name):
        name = executable
    return Program(pid, name or UNKNOWN_NAME, " ".join(arguments), _origin(pid))


def _origin(pid: int) -> str:
    ancestors: list[str] = []
    parent = _parent_pid(pid)
    while parent > 1 and len(ancestors) < _MAX_ANCESTORS:
        ancestors.append(_comm(parent))
        parent = _parent_pid(parent)

    parts = []
    if ancestors:
        parts.append(" < ".join(ancestors))
    user = _login_user(pid)
    if user:
        parts.append(f"login {user}")
    return ", ".join(parts)


def _login_user(pid: int) -> str | None:
    try:
        return pwd.getpwuid(int(_read_proc(pid, "loginuid"))).pw_name
    except (KeyError, ValueError, OverflowError):
        return None


def _comm(pid: int) -> str:
    return _read_proc(pid, "comm").rstrip("\n")


def _parent_pid(pid: int) -> int:
    stat = read_stat(pid)
    if stat is None:
        return 0
    return stat.parent


def _read_proc(pid: int, name: str) -> str:
    try:
        with open(f"/proc/{pid}/{name}", "rb", buffering=0) as file:  # noqa: PTH123
            return file.read(_MAX_FILE_SIZE).decode(errors="replace")
    except OSError:
        return ""
