"""Helpers for tests that use a `Connection` to the votequorum service."""

from __future__ import annotations

import struct

from tests.conftest import AnyDaemon
from votequorum_ipc.wire import votequorum
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CONTROL_BLOCK, RING_HEADER

GETINFO = votequorum.GETINFO.encode(nodeid=1)
GETINFO_SIZE = votequorum.GETINFO_RESPONSE.fixed_size


def set_flow_control(daemon: AnyDaemon, level: int) -> None:
    """Set the flow control level in shared memory, as the daemon does when it can't accept requests."""
    [directory] = daemon.connections()
    for path in directory.iterdir():
        if path.name == "qb-request-votequorum-header":
            offset = offset_of(RING_HEADER, "flow_control")
        elif path.name == "qb-control-votequorum":
            offset = offset_of(CONTROL_BLOCK, "request.flow_control")
        else:
            continue
        with path.open("r+b") as file:
            file.seek(offset)
            file.write(struct.pack("=i", level))
