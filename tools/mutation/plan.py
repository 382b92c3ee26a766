"""The modules to mutate, and the tests to run for each.

Tests are found by name: `node/watch.py` is tested by `tests/node/test_watch*.py`. A private subpackage shares
its parent's test directory. The smallest files run first, because pytest stops at the first failure.
`_EXTRA_TESTS` lists the modules and their other tests.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from .running import ROOT

_MODEL: Final = (
    "tests/cluster",
    "tests/against_corosync/test_latency.py",
    "tests/against_corosync/test_vqsim.py",
    "tests/against_corosync/test_reload.py",
)
_DEVICE: Final = (
    "tests/qdevice/test_run.py",
    "tests/qdevice/test_withdrawal.py",
    "tests/qdevice/test_schedule.py",
)
_WIRE: Final = ("tests/wire",)
_RING: Final = ("tests/ring",)
_CONNECTING: Final = (
    "tests/ipc/test_handshake.py",
    "tests/ipc/test_identity.py",
    "tests/ipc/test_other_services.py",
    "tests/ipc/test_connecting.py",
    "tests/ipc/test_refused_connections.py",
)
_TRANSPORTS: Final = (
    "tests/ipc/test_transports.py",
    "tests/ipc/test_requests.py",
    "tests/ipc/test_connection.py",
    "tests/ipc/test_daemon_safety.py",
)
_EXTRA_TESTS: Final[Mapping[str, tuple[str, ...]]] = {
    "votequorum.py": ("tests/test_probe_guards.py", "tests/qdevice/test_lost_name.py"),
    "quorum.py": ("tests/test_probe_guards.py",),
    "cmap.py": ("tests/test_probe_guards.py", "tests/ipc/test_call_order.py"),
    "cfg.py": ("tests/test_probe_guards.py", "tests/test_probe.py"),
    "cpg.py": ("tests/ipc/test_call_order.py",),
    "handle.py": (
        "tests/test_cmap.py",
        "tests/blocking/test_handle.py",
        "tests/blocking/test_signals.py",
        "tests/ipc/test_signals.py",
    ),
    "node/follow.py": ("tests/node/test_watch_timing.py", "tests/node/test_watch.py"),
    "node/_following/notifications.py": (
        "tests/node/test_follow.py",
        "tests/node/test_watch_timing.py",
        "tests/node/test_watch.py",
        "tests/against_corosync/test_reload.py",
    ),
    "node/watch.py": ("tests/blocking/test_watch.py",),
    "node/_watching/shared_query.py": ("tests/node/test_watch_shared.py", "tests/blocking/test_watch.py"),
    "wire/any_message.py": _WIRE,
    "wire/fast_struct.py": _WIRE,
    "wire/fields.py": _WIRE,
    "wire/header.py": _WIRE,
    "wire/header_names.py": _WIRE,
    "wire/layout.py": _WIRE,
    "wire/message.py": _WIRE,
    "wire/text.py": ("tests/wire/test_values.py",),
    "wire/values.py": (),
    "ring/buffer.py": _RING,
    "ring/files.py": _RING,
    "ring/memory.py": _RING,
    "ring/platform.py": _RING,
    "ring/semaphore.py": _RING,
    "ring/sockets.py": (),
    "blocking/handle.py": ("tests/blocking/test_threads.py", "tests/blocking/test_signals.py"),
    "blocking/retrying.py": (),
    "blocking/watch.py": (),
    "ipc/handshake.py": _CONNECTING,
    "ipc/identity.py": _CONNECTING,
    "ipc/opening.py": (*_CONNECTING, *_TRANSPORTS),
    "ipc/datagram.py": (*_TRANSPORTS, "tests/ipc/test_departed_clients.py"),
    "ipc/shm.py": _TRANSPORTS,
    "ipc/debug_log.py": (),
    "ipc/exchange.py": _TRANSPORTS,
    "ipc/waiting.py": ("tests/ipc", "tests/test_handle.py", "tests/test_handle_teardown.py"),
    "cluster/votes.py": _MODEL,
    "cluster/node.py": _MODEL,
    "cluster/multicasts.py": _MODEL,
    "cluster/requests.py": _MODEL,
    "qdevice/device.py": _DEVICE,
    "qdevice/withdrawal.py": _DEVICE,
    "qdevice/run.py": _DEVICE,
    "qdevice/schedule.py": (*_DEVICE, "tests/qdevice/test_partitions.py"),
}


def _matching_tests(module: str) -> list[str]:
    path = Path(module)
    public_packages = [name for name in path.parent.parts if not name.startswith("_")]
    found = ROOT.joinpath("tests", *public_packages).glob(f"test_{path.stem}*.py")
    return [str(file.relative_to(ROOT)) for file in sorted(found, key=lambda file: file.stat().st_size)]


PLAN: Final[Mapping[str, tuple[str, ...]]] = {
    module: tuple(dict.fromkeys([*_matching_tests(module), *extra])) for module, extra in _EXTRA_TESTS.items()
}
"""Maps each module's path, relative to votequorum_ipc/, to its tests."""
