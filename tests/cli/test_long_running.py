"""Tests how the long-running commands react to signals."""

import signal

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from votequorum_ipc.cli.common import until_interrupted


async def test_second_signal_during_cleanup_is_ignored():
    """If it were delivered afterwards, it would kill the command before it reports a failed cleanup."""

    async def main():
        try:
            signal.raise_signal(signal.SIGTERM)
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                signal.raise_signal(signal.SIGTERM)
                await wait_all_tasks_blocked()

    previous = signal.signal(signal.SIGTERM, lambda *_: pytest.fail("the signal was delivered"))
    try:
        await until_interrupted(main)
    finally:
        signal.signal(signal.SIGTERM, previous)
