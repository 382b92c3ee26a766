"""Regression tests for the bugs that fuzzing found in this library.

Some of these tests live with the other tests for their module. For example, `tests/ring/test_semaphore.py`
covers the semaphore counts that used to hang or abort the process.
"""

from __future__ import annotations

import socket

import pytest
import trio

from fuzz.targets import hostile_server
from harness.waiting import DEADLINE
from votequorum_ipc import CsError
from votequorum_ipc.fuzzing._hostile_server.connection import ScriptedServer
from votequorum_ipc.ipc import connect
from votequorum_ipc.strategies.handshakes import ServerScript
from votequorum_ipc.strategies.messages import Frame


@pytest.mark.parametrize("error", [-(1 << 31), (1 << 31) - 1, -134, 1])
async def test_invalid_handshake_errno_raises_cs_error(error: int) -> None:
    # `os.strerror` used to raise OverflowError when the error was -2147483648.
    paths = dict.fromkeys(("request", "response", "event"), "")
    fields = {"error": error, "connection_type": 0, "max_msg_size": 0, "connection": 0, **paths}
    script = ServerScript("shm", response=Frame("setup", "connection response", fields))
    for service in hostile_server.USES:
        ours, theirs = socket.socketpair()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ScriptedServer(script, service, theirs).serve)
            with trio.fail_after(DEADLINE), pytest.raises(CsError):
                await connect(service, address=ours)
            nursery.cancel_scope.cancel()
