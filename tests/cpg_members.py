"""Members of a process group, for the tests of `Cpg`."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator

from harness.backends import fail_after
from harness.daemon import Daemon
from harness.waiting import DEADLINE
from votequorum_ipc import Cpg, CpgAddress, CpgConfchg
from votequorum_ipc.wire import cpg as wire

ME = CpgAddress(1, os.getpid())


WHOLE = wire.MAX_MSG_SIZE - 1024
"""The longest message that the C library sends in one request."""


ECHO = """
from harness.cref import CCpg, CS_OK
with CCpg() as c:
    assert c.join(b"group") == CS_OK
    while True:
        c.dispatch(1)
        for kind, *_, message in c.take():
            if kind == "message" and message.endswith(b"?"):
                assert c.mcast(message[::-1]) == CS_OK
"""
"""A member that uses libcpg, and replies to each message with the same bytes in reverse."""


@contextlib.asynccontextmanager
async def member(group: str = "group") -> AsyncIterator[Cpg]:
    """Yield a handle that has joined the group, and has consumed the event that reports the join."""
    with fail_after(DEADLINE):
        async with Cpg.initialize() as cpg:
            await cpg.join(group)
            confchg = await cpg.next_event()
            assert isinstance(confchg, CpgConfchg)
            assert ME in confchg.joined
            yield cpg


@contextlib.contextmanager
def running(daemon: Daemon, program: str) -> Iterator[subprocess.Popen[bytes]]:
    """A Python program on the daemon's host, killed at the end of the block."""
    command = daemon.host.command([sys.executable, "-c", program])
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()
