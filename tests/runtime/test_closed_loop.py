"""A program can close an asyncio loop while its tasks are in a call. The next loop must not wait for them."""

import asyncio
import contextlib

import pytest

from harness.waiting import DEADLINE
from votequorum_ipc import BadHandle, Cmap, Cpg, InvalidParam, Votequorum


async def check_version(vq):
    with contextlib.suppress(InvalidParam):  # before corosync 3.2.0
        await vq.qdevice_get_extra_info(1)


async def list_keys(cmap):
    await cmap.keys("totem.")


async def get_members(cpg):
    await cpg.membership_get("group")


async def get_info(vq):
    await vq.getinfo()


CALLS = [(Votequorum, check_version), (Cmap, list_keys), (Cpg, get_members), (Votequorum, get_info)]


def run(awaitable):
    return asyncio.run(asyncio.wait_for(awaitable, DEADLINE))


async def start_calls(call, handle, count, turns):
    tasks = [asyncio.create_task(call(handle)) for _ in range(count)]
    for _ in range(turns):
        await asyncio.sleep(0)
    return tasks


async def finish_calls(call, handle):
    await asyncio.gather(call(handle), call(handle))


@contextlib.contextmanager
def abandoned_calls(daemon, call, handle, count, turns):
    """Leave calls unfinished in a closed loop. Their tasks are destroyed after the block."""
    with daemon.frozen(), contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending tasks
        tasks = loop.run_until_complete(start_calls(call, handle, count, turns))
    try:
        yield
    finally:
        for task in tasks:
            task.get_coro().close()


@pytest.mark.parametrize(("count", "turns"), [(1, 1), (3, 10)])
@pytest.mark.parametrize(("client", "call"), CALLS)
def test_call_behind_closed_loop_raises(shm_daemon, client, call, count, turns):
    handle = run(client.initialize())
    with abandoned_calls(shm_daemon, call, handle, count, turns):
        with pytest.raises(BadHandle, match="closed asyncio loop"):
            run(call(handle))
        run(handle.finalize())


@pytest.mark.parametrize(("client", "call"), CALLS)
def test_destroyed_tasks_free_the_handle(shm_daemon, client, call):
    handle = run(client.initialize())
    with abandoned_calls(shm_daemon, call, handle, count=3, turns=10):
        pass
    run(finish_calls(call, handle))
    run(handle.finalize())


@pytest.mark.parametrize(("client", "call"), CALLS)
def test_cancelled_tasks_free_the_handle(shm_daemon, client, call):
    """`asyncio.run` cancels its tasks before it closes the loop."""
    handle = run(client.initialize())
    with shm_daemon.frozen():
        run(start_calls(call, handle, count=3, turns=10))
    run(finish_calls(call, handle))
    run(handle.finalize())


def test_woken_task_does_not_block_the_handle(shm_daemon):
    """The loop is closed just before a task would have resumed, so no call has to wait for that task."""
    vq = run(Votequorum.initialize())

    async def stop_after_call():
        await vq.getinfo()
        loop.stop()

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending task
        with shm_daemon.frozen():
            first = loop.create_task(stop_after_call())
            [woken] = loop.run_until_complete(start_calls(get_info, vq, count=1, turns=10))
        loop.run_forever()
    assert first.done()
    assert not woken.done()

    with contextlib.closing(woken.get_coro()):
        run(finish_calls(get_info, vq))
    run(vq.finalize())
