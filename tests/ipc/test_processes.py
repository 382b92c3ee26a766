"""Tests for forking, threads and interpreter exit.

A handle belongs to the thread that created it. Other threads and processes can neither use nor damage it.
"""

from __future__ import annotations

import gc
import os
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio
import trio.testing

from harness.config import Config
from harness.daemon import Daemon
from harness.waiting import DEADLINE, eventually, eventually_async
from tests.conftest import StartDaemon
from tests.ipc.programs import in_child, run
from tests.support import assert_no_leaks, open_resources
from votequorum_ipc import (
    BadHandle,
    DispatchFlags,
    NodelistNotification,
    Quorum,
    QuorumNotification,
    Votequorum,
)


def in_thread(check: Callable[[], object]) -> None:
    """Run `check` in another thread; its exception is raised here."""
    errors: list[BaseException] = []

    def note() -> None:
        try:
            check()
        except BaseException as error:
            errors.append(error)

    thread = threading.Thread(target=note)
    thread.start()
    thread.join(DEADLINE)
    assert not thread.is_alive()
    if errors:
        raise errors[0]


def assert_calls_refused(handle: Votequorum, reason: str) -> None:
    """Check that every method of the handle raises an error with this reason, each in a new trio run."""
    calls: list[Callable[[], Awaitable[object]]] = [
        handle.getinfo,
        handle.next_event,
        lambda: handle.dispatch(DispatchFlags.ALL),
        lambda: handle.dispatch(DispatchFlags.ONE),
    ]

    async def call(made: Callable[[], Awaitable[object]]) -> None:
        with pytest.raises(BadHandle, match=reason):
            await made()

    for made in calls:
        trio.run(call, made)
    with pytest.raises(BadHandle, match=reason):
        handle.fileno()


# --- fork ---


async def test_forked_child_cannot_use_handle(
    any_daemon,
) -> None:
    """The parent's connection is unaffected."""

    def child() -> None:
        # The child has released all of the connection's resources, so it cannot touch them.
        assert (open_resources().descriptors, open_resources().mappings) == before
        in_thread(lambda: assert_calls_refused(handle, "belongs to the parent process"))
        in_thread(lambda: trio.run(handle.finalize))
        del forgotten[:]
        gc.collect()

    before = (open_resources().descriptors, open_resources().mappings)
    async with Votequorum.initialize() as handle, Quorum.initialize() as quorum:
        handle.fileno()
        forgotten = [quorum]
        await handle.trackstart()
        files = open_resources().files
        for _ in range(2):
            in_child(child)
            assert open_resources().files == files
            assert (await handle.getinfo()).node_id == 1
            assert await quorum.getquorate()
        events = [type(await handle.next_event()) for _ in range(2)]
        assert events == [NodelistNotification, QuorumNotification]


async def test_pending_calls_complete_after_fork(any_daemon) -> None:
    answers: list[object] = []

    async def note(call: Callable[[], Awaitable[object]]) -> None:
        answers.append(type(await call()).__name__)

    async with Votequorum.initialize() as handle, trio.open_nursery() as nursery:
        nursery.start_soon(note, handle.next_event)
        with any_daemon.frozen():
            for _ in range(50):
                nursery.start_soon(note, handle.getinfo)
            await trio.testing.wait_all_tasks_blocked()
            in_child(lambda: in_thread(lambda: assert_calls_refused(handle, "cannot be used after fork")))
        await eventually_async(lambda: len(answers) == 50)
        await handle.trackstart()
    assert answers == ["NodeInfo"] * 50 + ["NodelistNotification"]


async def test_forked_child_does_not_delay_disconnect(
    start_daemon: StartDaemon,
) -> None:
    """`finalize` disconnects even while a forked child is still running."""
    daemon = start_daemon(Config())
    with daemon.namespace():
        handle = await Votequorum.initialize()
    reader, writer = os.pipe()
    pid = os.fork()
    if pid == 0:
        os.close(writer)
        os.read(reader, 1)
        os._exit(0)
    try:
        await handle.finalize()
        await eventually_async(lambda: daemon.connections() == [])
    finally:
        os.close(writer)
        os.close(reader)
        os.waitpid(pid, 0)  # noqa: ASYNC222 - it has read the end by now


# --- threads ---


async def test_other_thread_cannot_use_handle(any_daemon) -> None:
    async with Votequorum.initialize() as handle:

        async def finalize() -> None:
            with pytest.raises(BadHandle, match="another thread"):
                await handle.connection.aclose()
            with pytest.raises(BadHandle, match="another thread"):
                await handle.finalize()

        in_thread(lambda: assert_calls_refused(handle, "belongs to another thread"))
        in_thread(lambda: trio.run(finalize))
        assert (await handle.getinfo()).node_id == 1
        await handle.trackstart()
        await handle.next_event()
        # The refusal in the other thread does not affect this one.
        await handle.finalize()


def test_each_thread_can_use_its_own_handle(daemon: Daemon) -> None:
    answers: list[int] = []

    async def ask() -> None:
        async with Votequorum.initialize() as handle:
            await handle.trackstart()
            async with trio.open_nursery() as nursery:
                for _ in range(5):
                    nursery.start_soon(ask_often, handle)
            await handle.next_event()

    async def ask_often(handle: Votequorum) -> None:
        for _ in range(100):
            answers.append((await handle.getinfo()).node_id)

    def visit() -> None:
        with daemon.namespace():
            trio.run(ask)

    with assert_no_leaks():
        threads = [threading.Thread(target=visit) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(DEADLINE)
    assert answers == [1] * 2000


def test_handle_can_be_reused_in_a_later_event_loop(any_daemon) -> None:
    handle = trio.run(Votequorum.initialize)
    for _ in range(2):
        assert trio.run(handle.getinfo).node_id == 1
    trio.run(handle.finalize)


# --- forgotten handles ---


class ReferenceCycle:
    """A reference cycle that holds a handle, so that only the garbage collector can free the handle."""

    def __init__(self, handle: object) -> None:
        self.handle = handle
        self.itself = self


async def test_gc_frees_handle_in_reference_cycle(any_daemon) -> None:
    """Collecting the open handle also emits a `ResourceWarning`."""
    with assert_no_leaks():
        knot = ReferenceCycle(await Votequorum.initialize())
        knot.handle.fileno()  # type: ignore[attr-defined]
        with pytest.warns(ResourceWarning, match="unclosed <open connection to 'votequorum'"):  # noqa: PT031
            del knot
            gc.collect()
    await eventually_async(lambda: not open_resources().files, otherwise="the daemon has removed its files")


async def test_gc_in_other_thread_frees_handle(any_daemon) -> None:
    with assert_no_leaks():
        knot = ReferenceCycle(await Votequorum.initialize())
        with pytest.warns(ResourceWarning, match="unclosed"):  # noqa: PT031
            del knot
            in_thread(gc.collect)
    await eventually_async(lambda: not open_resources().files)


# --- interpreter exit ---

OPEN = """
import os, sys, trio
from votequorum_ipc import Votequorum
handle = trio.run(Votequorum.initialize)
trio.run(handle.trackstart)
handle.fileno()
print(os.getpid())
"""

ENDINGS = {
    "with an open handle": "",
    "with a handle in a cycle": "cycle = [handle]; cycle.append(cycle); del handle",
    "by sys.exit within a run": """
async def main():
    async with Votequorum.initialize() as inner:
        handle.inner = inner
        sys.exit(0)
trio.run(main)
""",
    "with a waiting thread": """
import threading, time
ready = threading.Event()
async def wait():
    async with Votequorum.initialize() as inner:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(inner.next_event)
            await inner.getinfo()
            ready.set()
            await trio.sleep_forever()
threading.Thread(target=trio.run, args=(wait,), daemon=True).start()
ready.wait()
""",
    "with a handle that outlives our modules": """
trio.run(handle.finalize)
modules = dict(sys.modules)
os.modules = modules
os.handle = handle
del handle
""",
}


@pytest.mark.extended
@pytest.mark.parametrize("ending", ENDINGS)
def test_interpreter_exit_is_silent(shm_daemon: Daemon, ending: str) -> None:
    done = run(shm_daemon, OPEN + ENDINGS[ending])
    assert (done.returncode, done.stderr) == (0, "")
    pid = int(done.stdout.split()[0])
    eventually(lambda: not list(Path("/dev/shm").glob(f"qb-{shm_daemon.pid}-{pid}-*")))


CLOSE_AT_EXIT = """
import atexit, os
from votequorum_ipc.blocking import Votequorum

@atexit.register
def close():
    handle.finalize()
    print(len(os.listdir("/proc/self/fd")) - before)

before = len(os.listdir("/proc/self/fd"))
handle = Votequorum.initialize()
"""


def test_closing_in_exit_handler_leaks_nothing(daemon: Daemon) -> None:
    done = run(daemon, CLOSE_AT_EXIT)
    assert (done.stdout, done.stderr) == ("0\n", "")


def test_open_handle_warns_at_exit(daemon: Daemon) -> None:
    done = run(daemon, OPEN, "-Wdefault")
    assert done.returncode == 0
    assert "ResourceWarning: unclosed <open connection to 'votequorum'" in done.stderr
    assert "Traceback" not in done.stderr
