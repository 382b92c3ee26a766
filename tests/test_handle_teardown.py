"""When either side closes a connection, every waiting task gets an error, and nothing is leaked."""

from __future__ import annotations

import gc
import os
import signal
import sys
import warnings
from pathlib import Path

import pytest

from harness.backends import RUNNERS, TASKS, all_backends, settled, task_group
from harness.config import Config
from harness.cref import CVotequorum
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually_async
from tests.conftest import StartDaemon
from tests.support import assert_no_leaks, error_code_of
from votequorum_ipc import (
    BadHandle,
    CsErrorCode,
    Library,
    NodelistNotification,
    Quorum,
    QuorumNotification,
    Votequorum,
)
from votequorum_ipc._runtime.backend import shielded

pytestmark = pytest.mark.sweep


@pytest.fixture(params=["shm", "socket"])
def killable_daemon(request: pytest.FixtureRequest, start_daemon: StartDaemon) -> Daemon:
    """A daemon of each transport that the test may kill."""
    return start_daemon(Config(transport=request.param))


@all_backends(without={"blocking": TASKS})
async def test_pending_calls_fail_if_daemon_dies(killable_daemon: Daemon) -> None:
    """Every task gets `Library`, and the client removes the dead daemon's files."""
    with assert_no_leaks():
        with killable_daemon.namespace():
            handle = await Votequorum.initialize()
        codes: list[int] = []

        async def wait(call: object) -> None:
            codes.append(await error_code_of(call))  # type: ignore[arg-type]

        async with handle:
            with killable_daemon.frozen():
                async with task_group() as group:
                    for _ in range(50):
                        group.start(wait, handle.getinfo())
                    for _ in range(3):
                        group.start(wait, handle.next_event())
                    await settled()
                    killable_daemon.kill()
                    await eventually_async(lambda: len(codes) == 53)
            assert codes == [CsErrorCode.LIBRARY] * 53
            assert await error_code_of(handle.getinfo()) == CsErrorCode.LIBRARY
            assert await error_code_of(handle.next_event()) == CsErrorCode.LIBRARY
            assert killable_daemon.connections() != []
        # The dead daemon cannot remove its files, so the client has done it.
        assert killable_daemon.connections() == []


@all_backends()
async def test_queued_events_survive_daemon_kill(killable_daemon: Daemon) -> None:
    with killable_daemon.namespace():
        handle = await Votequorum.initialize()
    async with handle:
        await handle.trackstart()
        killable_daemon.kill()
        events = [type(await handle.next_event()) for _ in range(2)]
        assert events == [NodelistNotification, QuorumNotification]
        with pytest.raises(Library, match="may have stopped or crashed"):
            await handle.next_event()


@all_backends()
async def test_clean_daemon_stop_leaves_no_files(killable_daemon: Daemon) -> None:
    """Either side may have removed the files."""
    with killable_daemon.namespace():
        handle = await Votequorum.initialize()
    async with handle:
        pid = killable_daemon.pid
        killable_daemon.signal(signal.SIGTERM)  # `stop` would remove the files itself.
        await eventually_async(lambda: not killable_daemon.alive)
        with pytest.raises(Library):
            await handle.getinfo()
    await eventually_async(lambda: list(Path("/dev/shm").glob(f"qb-{pid}-{os.getpid()}-*")) == [])


@all_backends()
async def test_finalize_cleans_up_like_c_library(
    killable_daemon: Daemon,
) -> None:
    """Both clients leave the same number of connections in the file system if the daemon is hung.

    With shared memory, the files remain until the daemon removes them. With sockets, nothing remains.
    """
    with killable_daemon.namespace():
        theirs, ours = CVotequorum(), await Votequorum.initialize()
    with killable_daemon.frozen():
        (first, second) = killable_daemon.connections()
        theirs.finalize()
        left_by_theirs = len(killable_daemon.connections()) - 1
        await ours.finalize()
        assert len(killable_daemon.connections()) == 2 * left_by_theirs
        assert (first.exists() or second.exists()) == bool(left_by_theirs)


@pytest.mark.parametrize("backend_name", RUNNERS)
def test_gc_frees_handle_when_warnings_are_errors(
    killable_daemon: Daemon, monkeypatch: pytest.MonkeyPatch, backend_name: str
) -> None:
    complaints: list[object] = []
    monkeypatch.setattr(sys, "unraisablehook", lambda complaint: complaints.append(complaint.exc_value))

    async def forget() -> None:
        handle = await Votequorum.initialize()
        handle.fileno()
        del handle
        gc.collect()

    with assert_no_leaks(), killable_daemon.namespace(), warnings.catch_warnings():
        warnings.simplefilter("error")
        RUNNERS[backend_name](forget)
    assert [type(complaint) for complaint in complaints] == [ResourceWarning]


@all_backends(without={"blocking": TASKS})
async def test_finalize_aborts_pending_calls(killable_daemon: Daemon) -> None:
    """Each pending call raises `BadHandle`."""
    with assert_no_leaks():
        with killable_daemon.namespace():
            handle = await Votequorum.initialize()
        ended: list[int] = []

        async def wait(call: object) -> None:
            ended.append(await error_code_of(call))  # type: ignore[arg-type]

        with killable_daemon.frozen():
            async with task_group() as group:
                for call in (handle.getinfo(), handle.getinfo(), handle.next_event(), handle.next_event()):
                    group.start(wait, call)
                await settled()
                await handle.finalize()
        assert ended == [CsErrorCode.BAD_HANDLE] * 4
    await eventually_async(lambda: killable_daemon.connections() == [])


@all_backends(without={"blocking": TASKS})
async def test_finalize_does_not_mask_cancellation(
    killable_daemon: Daemon,
) -> None:
    """Calls that are already cancelled must not raise an error when the handle is finalized."""
    with killable_daemon.namespace():
        handle = await Votequorum.initialize()
    with killable_daemon.frozen():
        # Any exception other than the cancellation would propagate out of the block.
        async with task_group() as group:
            for _ in range(3):
                group.start(handle.getinfo)
            await settled()
            group.cancel()
            await shielded(DEADLINE, handle.finalize)


@all_backends()
async def test_second_finalize_raises(killable_daemon: Daemon) -> None:
    """Leaving the block after `finalize` is not an error."""
    with killable_daemon.namespace():
        async with Quorum.initialize() as handle:
            await handle.finalize()
            with pytest.raises(BadHandle):
                await handle.finalize()
    await eventually_async(lambda: killable_daemon.connections() == [])


@all_backends()
async def test_leaked_handle_warns_and_is_freed(killable_daemon: Daemon) -> None:
    with assert_no_leaks():
        with killable_daemon.namespace():
            handle = await Votequorum.initialize()
        await handle.getinfo()
        forgotten = [handle]
        del handle
        with pytest.warns(ResourceWarning, match="unclosed <open connection to 'votequorum'"):
            forgotten.clear()
    await eventually_async(lambda: killable_daemon.connections() == [])
