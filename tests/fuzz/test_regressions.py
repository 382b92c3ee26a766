"""Regression tests for the bugs that fuzzing found in this library.

Some of these tests live with the other tests for their module. For example, `tests/ring/test_semaphore.py`
covers the semaphore counts that used to hang or abort the process.
"""

from __future__ import annotations

import pytest

from fuzz.targets import hostile_server
from votequorum_ipc.strategies.handshakes import ServerScript
from votequorum_ipc.strategies.messages import Frame


@pytest.mark.parametrize("error", [-(1 << 31), (1 << 31) - 1, -134, 1])
def test_invalid_handshake_errno_raises_cs_error(error: int) -> None:
    # `os.strerror` used to raise OverflowError when the error was -2147483648.
    paths = dict.fromkeys(("request", "response", "event"), "")
    fields = {"error": error, "connection_type": 0, "max_msg_size": 0, "connection": 0, **paths}
    script = ServerScript("shm", response=Frame("setup", "connection response", fields))
    for service in hostile_server.USES:
        assert hostile_server.run_client(script, service) == []
