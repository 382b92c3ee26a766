"""Closing a watcher ends a call that is still connecting to a hung daemon."""

import pytest

from harness.backends import TASKS, all_backends, settled, task_group
from harness.waiting import DEADLINE
from tests.support import assert_no_leaks
from votequorum_ipc import BadHandle, watch_quorum
from votequorum_ipc._runtime.backend import move_on_after


@all_backends(without={"blocking": TASKS})
async def test_aclose_aborts_pending_connect(shm_daemon):
    async def call():
        with pytest.raises(BadHandle):
            await watcher.current()

    watcher = watch_quorum(patience=None)
    with assert_no_leaks(), shm_daemon.frozen(), move_on_after(DEADLINE) as scope:
        async with task_group() as group:
            group.start(call)
            await settled()
            await watcher.aclose()
    assert not scope.cancelled_caught
