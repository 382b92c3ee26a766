"""The client must not get SIGBUS if its shared files are truncated or removed, or /dev/shm is full."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from harness.config import Config
from harness.daemon import Daemon
from harness.host import ROOT
from harness.waiting import eventually
from tests.conftest import StartDaemon
from tests.support import assert_no_leaks
from votequorum_ipc import MessageError, Votequorum

SHM_FILES = [
    f"qb-{way}-votequorum-{kind}" for way in ("request", "response", "event") for kind in ("header", "data")
]


@pytest.fixture(params=[*[("shm", file) for file in SHM_FILES], ("socket", "qb-control-votequorum")])
def file(request: pytest.FixtureRequest) -> tuple[str, str]:
    """A transport, and one of the shared files of a connection over it."""
    pair: tuple[str, str] = request.param
    return pair


@pytest.fixture
async def victim(
    file: tuple[str, str], start_daemon: StartDaemon
) -> AsyncIterator[tuple[Daemon, Votequorum, Path]]:
    """A daemon that the test may damage, a connection to it, and that file."""
    transport, name = file
    daemon = start_daemon(Config(transport=transport))  # type: ignore[arg-type]
    with daemon.namespace(), assert_no_leaks():
        async with await Votequorum.initialize() as handle:
            await handle.getinfo()
            [directory] = daemon.connections()
            yield daemon, handle, directory / name


async def test_calls_raise_if_shm_file_is_truncated(
    victim: tuple[Daemon, Votequorum, Path],
) -> None:
    daemon, handle, path = victim
    # The daemon maps the same file and would die instead.
    daemon.signal(signal.SIGSTOP)
    os.truncate(path, 0)
    for call in (handle.getinfo, handle.next_event, handle.getinfo):
        with pytest.raises(MessageError, match="truncated"):
            await call()
    await handle.finalize()
    daemon.kill()


async def test_client_continues_after_file_is_unlinked(victim: tuple[Daemon, Votequorum, Path]) -> None:
    _, handle, path = victim
    path.unlink()
    await handle.trackstart()
    await handle.next_event()
    await handle.next_event()
    assert (await handle.getinfo()).node_id == 1


FULL = """
import os, sys, trio
from pathlib import Path
from votequorum_ipc import CsError, Votequorum

async def main():
    before = len(os.listdir("/proc/self/fd"))
    try:
        async with await Votequorum.initialize() as handle:
            print("node", (await handle.getinfo()).node_id)
    except CsError as error:
        after = len(os.listdir("/proc/self/fd"))
        print(error.code.name, "nothing left" if after == before else f"{before} {after}", error)

trio.run(main)
"""


def connect_output(daemon: Daemon) -> str:
    """The output of a program that connects on the daemon's host."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    return daemon.run([sys.executable, "-c", FULL], env=environment, check=True).stdout.strip()


@pytest.mark.extended
@pytest.mark.parametrize("transport", ["shm", "socket"])
def test_connect_fails_while_shm_is_full(start_daemon: StartDaemon, transport: str) -> None:
    """The client leaks nothing, and can connect once space is available again."""
    # The daemon's host gets a separate /dev/shm before the daemon maps anything important there.
    daemon = start_daemon(Config(transport=transport))  # type: ignore[arg-type]
    daemon.run(["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", "/dev/shm"], check=True)
    daemon.run(["sh", "-c", "cat /dev/zero > /dev/shm/filler; true"])
    refused = connect_output(daemon)
    assert refused.startswith(("NO_SPACE nothing left", "LIBRARY nothing left", "NO_MEMORY nothing left")), (
        refused
    )
    # The daemon removes the connection's directory after it has sent the refusal.
    shared_memory = daemon.host.path("/dev/shm")
    eventually(lambda: [path.name for path in shared_memory.iterdir()] == ["filler"])
    daemon.run(["rm", "/dev/shm/filler"], check=True)
    assert connect_output(daemon) == "node 1"
