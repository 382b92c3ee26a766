"""Tests a watcher that outlives one `trio.run`, or that is called from the wrong thread."""

import asyncio
import time
import types
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest
import trio

from harness.config import Config
from harness.waiting import DEADLINE
from tests.support import assert_no_leaks, trio_run_with_offset
from votequorum_ipc import BadHandle, Library, Lost, Timeout, watch_quorum
from votequorum_ipc._runtime import backend

clock_steps = pytest.mark.parametrize("step", [-100_000, 100_000])
both_loops = pytest.mark.parametrize("loop", ["trio", "asyncio"])


async def next_view(watcher, timeout=DEADLINE):
    with anyio.move_on_after(timeout):
        return await anext(watcher)
    return None


async def wait_for_quorum(watcher):
    with anyio.fail_after(DEADLINE):
        while not (await anext(watcher)).quorate:
            pass


def in_other_thread(loop, function, *args):
    with ThreadPoolExecutor() as pool:
        return pool.submit(anyio.run, function, *args, backend=loop).result()


@pytest.mark.extended
@clock_steps
def test_hang_is_reported_in_next_run(start_daemon, step):
    daemon = start_daemon(Config())
    watcher = watch_quorum()
    try:
        with daemon.namespace():
            trio_run_with_offset(0, wait_for_quorum, watcher)
            with daemon.frozen():
                view = trio_run_with_offset(step, next_view, watcher)
        assert isinstance(view.error, Timeout)
    finally:
        trio.run(watcher.aclose)


@pytest.mark.extended
def test_hang_is_reported_with_frozen_time_module(threaded_cluster, monkeypatch):
    """A program's tests may freeze the `time` module, and leave trio's clock running."""

    async def main():
        async with watch_quorum(threaded_cluster.address(1)) as watcher:
            await wait_for_quorum(watcher)
            threaded_cluster.pause(1)
            with anyio.fail_after(DEADLINE):
                while (view := await next_view(watcher, 0.2)) is None:
                    pass
            assert isinstance(view.error, Timeout)

    monkeypatch.setattr(backend, "time", types.SimpleNamespace(monotonic=lambda: 0.0))
    trio.run(main)


def test_saved_view_expires_in_next_run(threaded_cluster):
    watcher = watch_quorum(threaded_cluster.address(1))

    async def leave_saved_view():
        while not watcher._has_saved_view():
            assert await next_view(watcher, 0) is None

    try:
        trio_run_with_offset(0, leave_saved_view)
        threaded_cluster.pause(1)
        time.sleep(2.6)  # The maximum age of a QUORATE view is 2.5 s.
        view = trio_run_with_offset(-100_000, next_view, watcher, 0)
        assert view is None or not view.quorate
    finally:
        threaded_cluster.resume(1)
        trio.run(watcher.aclose)


@clock_steps
def test_no_false_alarm_in_next_run(any_daemon, step):
    watcher = watch_quorum(patience=DEADLINE)
    try:
        for number in range(4):
            assert trio_run_with_offset(number * step, watcher.current).quorate
    finally:
        trio.run(watcher.aclose)


@both_loops
def test_other_thread_cannot_take_alarm(shm_daemon, loop):
    async def main():
        async with watch_quorum() as watcher:
            await wait_for_quorum(watcher)
            shm_daemon.kill()
            assert await next_view(watcher, 0) is None
            for _ in range(2):
                with pytest.raises(BadHandle, match="another thread"):
                    in_other_thread(loop, next_view, watcher, 0)
            view = await next_view(watcher)
            assert isinstance(view.error, Library)
            assert isinstance(view.changes[0], Lost)

    anyio.run(main, backend=loop)


@both_loops
def test_other_thread_cannot_reconnect(shm_daemon, loop):
    async def main():
        async with watch_quorum() as watcher:
            await wait_for_quorum(watcher)
            shm_daemon.kill()
            assert not (await anext(watcher)).quorate
            shm_daemon.restart()
            with pytest.raises(BadHandle, match="another thread"):
                in_other_thread(loop, watcher.current)
            await wait_for_quorum(watcher)

    anyio.run(main, backend=loop)


@both_loops
def test_other_thread_cannot_close(any_daemon, loop):
    async def main():
        async with watch_quorum(patience=DEADLINE) as watcher:
            await watcher.current()
            with pytest.raises(BadHandle, match="another thread"):
                in_other_thread(loop, watcher.aclose)
            assert (await watcher.current()).quorate

    with assert_no_leaks():
        anyio.run(main, backend=loop)


@both_loops
def test_unconnected_watcher_can_change_thread(shm_daemon, loop):
    watcher = watch_quorum(patience=DEADLINE)
    shm_daemon.kill()
    assert not asyncio.run(watcher.current()).quorate
    shm_daemon.restart()

    async def take_over():
        async with watcher:
            await wait_for_quorum(watcher)

    in_other_thread(loop, take_over)
