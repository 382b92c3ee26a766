"""Helpers for tests that start processes."""

from pathlib import Path


def alive(pid: int) -> bool:
    """Return whether a process is running. Zombies don't count."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return stat.rpartition(")")[2].split()[0] != "Z"
