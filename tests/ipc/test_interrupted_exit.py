"""A program that exits after Ctrl-C prints no traceback, even if it abandons its asyncio tasks.

The library then closes connections on which tasks are still waiting, and the garbage collector throws
`GeneratorExit` into these tasks.
"""

from __future__ import annotations

import asyncio

import pytest

from tests.ipc.programs import run
from votequorum_ipc import watch_quorum
from votequorum_ipc._runtime.backend import current

PROGRAM = """
import asyncio, contextlib, gc, inspect, signal, threading
from votequorum_ipc import *

signal.signal(signal.SIGINT, signal.default_int_handler)

def interrupt(turns=10):
    # Let the other tasks start to wait first.
    if turns:
        asyncio.get_running_loop().call_soon(interrupt, turns - 1)
    else:
        print("interrupted")
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

async def handle():
    async with Cfg.initialize() as cfg:
        interrupt()
        await asyncio.gather(cfg.next_event(), cfg.dispatch())

async def group():
    cpg = await Cpg.initialize()
    try:
        await cpg.join("group")
        await cpg.mcast(b"unread")
        interrupt()
        await asyncio.Future()
    finally:
        await cpg.finalize()

async def watcher():
    async def query():
        while True:
            await watcher.current()

    async with watch_quorum() as watcher:
        await anext(watcher)
        interrupt()
        await asyncio.gather(anext(watcher), query(), query())

async def service():
    async def work():
        interrupt()
        await asyncio.Future()

    await run_while_quorate(work)

def asyncio_run(main):
    asyncio.run(main())

def open_loop(main):
    asyncio.new_event_loop().run_until_complete(main())

def closed_loop(main):
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        loop.run_until_complete(main())

def generators_closed(main):
    loop = asyncio.new_event_loop()
    loop.add_signal_handler(signal.SIGINT, loop.stop)
    task = loop.create_task(main())
    loop.run_forever()
    loop.run_until_complete(loop.shutdown_asyncgens())
    loop.close()

def global_loop(main):
    # The tasks outlive the contents of `sys.modules`.
    global loop, task
    loop = asyncio.new_event_loop()
    loop.add_signal_handler(signal.SIGINT, loop.stop)
    task = loop.create_task(main())
    loop.run_forever()
    loop.close()

def generators_collected_first(main):
    # The garbage collector finalizes the objects of a cycle in an order that depends on the Python version.
    global_loop(main)
    for generator in filter(inspect.isgenerator, gc.get_objects()):
        generator.close()

def finished_thread(main):
    loop = asyncio.new_event_loop()
    task = loop.create_task(main())
    thread = threading.Thread(target=loop.run_forever)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    thread.start()
    signal.sigwait([signal.SIGINT])
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()

with contextlib.suppress(KeyboardInterrupt):
    {start}({main})
"""

STARTS = [
    pytest.param("asyncio_run", marks=pytest.mark.thorough),
    pytest.param("open_loop", marks=pytest.mark.thorough),
    "closed_loop",
    "generators_closed",
    "global_loop",
    "generators_collected_first",
    "finished_thread",
]


@pytest.mark.extended
@pytest.mark.parametrize("main", ["handle", "group", "watcher", "service"])
@pytest.mark.parametrize("start", STARTS)
def test_no_traceback_after_interrupt(shm_daemon, start, main):
    done = run(shm_daemon, PROGRAM.format(start=start, main=main))
    assert (done.returncode, done.stdout) == (0, "interrupted\n"), done.stderr
    assert "Traceback" not in done.stderr
    assert "Exception ignored" not in done.stderr


@pytest.mark.extended
@pytest.mark.parametrize("turns", range(1, 60, 2))
def test_watcher_is_destroyed_at_any_step(shm_daemon, turns):
    """The loop is closed while the watcher connects or queries."""

    async def query():
        async with watch_quorum() as watcher:
            while True:
                await watcher.current()

    async def start():
        task = asyncio.create_task(query())
        for _ in range(turns):
            await asyncio.sleep(0)
        return task

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending task
    task = loop.run_until_complete(start())
    loop.close()
    task.get_coro().close()
    assert task.get_coro().cr_frame is None


def test_task_is_destroyed_while_holding_lock():
    """Another task of the closed loop is waiting for the lock."""

    async def hold(lock):
        async with lock:
            await asyncio.Future()

    async def start():
        lock = current().lock()
        tasks = [asyncio.create_task(hold(lock)) for _ in range(2)]
        await asyncio.sleep(0)
        return tasks

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)  # asyncio reports the pending tasks
    tasks = loop.run_until_complete(start())
    loop.close()
    for task in tasks:
        task.get_coro().close()
        assert task.get_coro().cr_frame is None
