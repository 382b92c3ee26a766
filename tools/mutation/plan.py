"""The modules that decide, and the tests for each: small files first, as the first failure is enough.

A module's name leads to its tests: those of `node/watch.py` are `tests/node/test_watch*.py`. `_ALSO` adds
tests with other names.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from .running import ROOT

_MODEL: Final = (
    "tests/cluster",
    "tests/against_corosync/test_taking_time.py",
    "tests/against_corosync/test_vqsim.py",
    "tests/against_corosync/test_reload.py",
)
_DEVICE: Final = (
    "tests/qdevice/test_run.py",
    "tests/qdevice/test_withdrawal.py",
    "tests/qdevice/test_schedule.py",
)
_ALSO: Final[Mapping[str, tuple[str, ...]]] = {
    "node/follow.py": ("tests/node/test_watch_timing.py", "tests/node/test_watch.py"),
    "node/announced.py": (
        "tests/node/test_follow.py",
        "tests/node/test_watch_timing.py",
        "tests/node/test_watch.py",
        "tests/against_corosync/test_reload.py",
    ),
    "node/watch.py": (),
    "ipc/exchange.py": ("tests/ipc/test_requests.py", "tests/ipc/test_connection.py"),
    "ipc/waiting.py": ("tests/ipc", "tests/test_handle.py", "tests/test_teardown.py"),
    "cluster/votes.py": _MODEL,
    "cluster/node.py": _MODEL,
    "cluster/multicasts.py": _MODEL,
    "cluster/requests.py": _MODEL,
    "qdevice/device.py": _DEVICE,
    "qdevice/withdrawal.py": _DEVICE,
    "qdevice/run.py": _DEVICE,
    "qdevice/schedule.py": (*_DEVICE, "tests/qdevice/test_partitions.py"),
}


def _named_after(module: str) -> list[str]:
    path = Path("tests", module)
    found = (ROOT / path.parent).glob(f"test_{path.stem}*.py")
    return [str(file.relative_to(ROOT)) for file in sorted(found, key=lambda file: file.stat().st_size)]


PLAN: Final[Mapping[str, tuple[str, ...]]] = {
    module: tuple(dict.fromkeys([*_named_after(module), *also])) for module, also in _ALSO.items()
}
"""Paths below votequorum_ipc, with their tests."""
