"""Attacks that crash a real corosync daemon. These tests back up docs/reference/api/daemon.md.

`test_hostile` checks that the embedded daemon survives the same attacks.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from typing import Any

import pytest

from harness.config import Config
from harness.waiting import eventually_async
from tests.conftest import StartDaemon
from tests.daemon.test_hostile import Liar, words
from votequorum_ipc.ipc.handshake import set_up

FATAL_CORRUPTIONS: dict[str, Callable[[Liar], Any]] = {
    "a truncated ring": lambda liar: os.truncate(liar.file("response"), 0),
    "a semaphore with an impossible way to wake waiters": lambda liar: liar.poke(
        "response", "posted_sem", words(0, 1, 0x7FFFFFFF, 0x7FFFFFFF)
    ),
}


@pytest.mark.parametrize("lie", FATAL_CORRUPTIONS)
async def test_corrupt_ring_crashes_corosync(start_daemon: StartDaemon, lie: str) -> None:
    daemon = start_daemon(Config())
    with daemon.namespace():
        liar = Liar(await set_up("votequorum", 8192, None))
    FATAL_CORRUPTIONS[lie](liar)
    with contextlib.suppress(BrokenPipeError):
        liar.ask()
    await eventually_async(lambda: not daemon.alive)
    liar.close()
