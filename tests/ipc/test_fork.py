"""Whenever a process forks, the child keeps nothing of a connection, and the parent is unaffected.

The sweeps stop a thread at each point where Python could switch threads, and let another thread fork.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
import trio
import trio.testing

from harness.waiting import DEADLINE, eventually
from tests.ipc.programs import in_child, run
from tests.ipc.signals import signal_at
from votequorum_ipc import Library, NodelistNotification, blocking, ipc
from votequorum_ipc import Votequorum as AsyncVotequorum
from votequorum_ipc._runtime import forking
from votequorum_ipc._runtime.blocking_backend import run_blocking
from votequorum_ipc.ipc import wait_for_any

pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")


def resources() -> Counter[str]:
    """Count this process's file descriptors and libqb mappings, according to the kernel.

    Pipes are only counted, not identified. Once a test has used uvloop, libuv replaces a pipe in each child.
    """
    maps = Path("/proc/self/maps").read_text().splitlines()
    found = Counter(line for line in maps if "/dev/shm/qb-" in line)
    for link in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # the directory itself
            target = str(link.readlink())
            found["pipe" if target.startswith("pipe:") else f"{link.name}: {target}"] += 1
    return found


class PatientClock:
    """A clock on which no delay expires. It sets `is_waiting` when a thread has to wait."""

    def __init__(self) -> None:
        self.is_waiting = threading.Event()

    def monotonic(self) -> float:
        return 0.0

    def sleep(self, seconds: float) -> None:
        self.is_waiting.set()
        time.sleep(seconds)


@pytest.fixture
def sweep(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[Callable[[], None], int], int]]:
    """A function that forks at every nth point of a scenario, and returns the number of forks."""
    clock = PatientClock()
    monkeypatch.setattr(forking, "time", clock)

    def fork_during(scenario: Callable[[], None], step: int) -> int:
        before = resources()
        children: list[Future[None]] = []

        def check() -> None:
            assert resources() <= before

        def fork() -> None:
            """Return once the child has exited, or the fork is waiting for this thread."""
            may_continue = clock.is_waiting = threading.Event()
            children.append(pool.submit(in_child, check, save_coverage=False))
            children[-1].add_done_callback(lambda _: may_continue.set())
            assert may_continue.wait(DEADLINE)

        for count, place in enumerate(itertools.count(1, step)):
            with signal_at(place, fork):
                scenario()
            if len(children) == count:
                break
            assert children[-1].exception(DEADLINE) is None, f"the child forked at point {place} failed"
        return len(children)

    with ThreadPoolExecutor(1) as pool:
        yield fork_during


def use_blocking_handle() -> None:
    with blocking.Votequorum.initialize() as vq:
        vq.fileno()
        run_blocking(wait_for_any([vq._handle.connection], 0.001), None, vq._lock)
        vq.trackstart()
        assert vq.getinfo(timeout=DEADLINE).node_id == 1
        assert isinstance(vq.next_event(timeout=DEADLINE), NodelistNotification)


def use_two_connections() -> None:
    """`Cfg` owns a second connection, to cmap."""
    with blocking.Cfg.initialize() as cfg:
        assert cfg.local_get(timeout=DEADLINE) == 1


async def use_async_handle() -> None:
    async with AsyncVotequorum.initialize() as vq:
        await wait_for_any([vq.connection], 0.001)
        await vq.trackstart()
        assert isinstance(await vq.next_event(), NodelistNotification)


STEPS = [
    pytest.param(37, marks=pytest.mark.slow),
    pytest.param(1, marks=[pytest.mark.thorough, pytest.mark.timeout(900)]),
]


@pytest.mark.extended
@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("scenario", [use_blocking_handle, use_two_connections])
def test_fork_during_blocking_use(daemon, sweep, scenario, step):
    assert sweep(scenario, step) > 500 // step


@pytest.mark.extended
@pytest.mark.parametrize("step", STEPS)
def test_fork_during_async_use(shm_daemon, sweep, step):
    with asyncio.Runner() as runner:
        assert sweep(lambda: runner.run(use_async_handle()), step) > 500 // step


@pytest.mark.extended
@pytest.mark.slow
def test_fork_during_failed_connect(shm_daemon, sweep):
    """To explain the failure, the library reads files in /proc and looks for corosync's other services."""

    async def connect():
        with pytest.raises(Library):
            await ipc.connect("votequorm")

    assert sweep(lambda: run_blocking(connect()), 2) > 25


def test_fork_during_handshake(shm_daemon):
    """The forking thread's own event loop is connecting."""

    async def main():
        before = resources()

        def check():
            assert resources() <= before

        async with trio.open_nursery() as nursery:
            with shm_daemon.frozen():
                nursery.start_soon(use_async_handle)
                await trio.testing.wait_all_tasks_blocked()
                assert resources() - before
                in_child(check)

    trio.run(main)


def test_fork_while_thread_waits(daemon):
    before = resources()

    def check():
        assert resources() <= before

    with blocking.Votequorum.initialize() as vq, ThreadPoolExecutor(1) as pool:
        event = pool.submit(vq.next_event, timeout=DEADLINE)
        eventually(lambda: vq._lock.sleepers)
        in_child(check)
        vq.trackstart()
        assert isinstance(event.result(), NodelistNotification)


def test_stuck_thread_does_not_prevent_fork(monkeypatch):
    """A signal handler may interrupt `connect` and wait for the thread that forks."""
    monkeypatch.setattr(forking, "_MAX_DELAY", 0.001)
    with ThreadPoolExecutor(1) as pool:
        forking.delays_fork(lambda: pool.submit(in_child, lambda: None).result(DEADLINE))()


def test_connecting_threads_do_not_delay_each_other(monkeypatch):
    monkeypatch.setattr(forking, "time", PatientClock())
    both = threading.Barrier(2, timeout=DEADLINE)
    with ThreadPoolExecutor(2) as pool:
        assert set(pool.map(forking.delays_fork(lambda _: both.wait()), range(2))) == {0, 1}


FIRST_CONNECTION = """
import os, sys, threading, time, types
from votequorum_ipc._runtime import forking
from votequorum_ipc.blocking import Votequorum

is_opening = threading.Event()
is_forking = threading.Event()

def pause(frame, event, argument):
    if event == "call" and frame.f_code.co_name == "new_epoll":
        is_opening.set()
        is_forking.wait()

def sleep(seconds):
    is_forking.set()
    time.sleep(seconds)

forking.time = types.SimpleNamespace(monotonic=float, sleep=sleep)  # no delay expires
threading.setprofile(pause)
threading.Thread(target=lambda: Votequorum.initialize().close()).start()
is_opening.wait()
if os.fork() == 0:
    os._exit(0)
print(os.wait()[1])
"""


@pytest.mark.slow
def test_fork_during_first_connection(shm_daemon):
    """A logger takes the logging module's lock on first use, and so does that module's at-fork hook."""
    assert run(shm_daemon, FIRST_CONNECTION).stdout == "0\n"


def test_signal_during_fork():
    """The handler runs in the parent's next Python function. In a hook, its exception would be lost."""
    parent = os.getpid()
    called = []

    def profile(frame, event, argument):
        if event == "call" and frame.f_code.co_filename == forking.__file__ and os.getpid() == parent:
            called.append(frame.f_code.co_name)

    sys.setprofile(profile)
    try:
        in_child(lambda: None)
    finally:
        sys.setprofile(None)
    assert called == ["_before_fork"]


def test_hook_of_forking_thread_is_not_delayed(monkeypatch):
    clock = PatientClock()
    monkeypatch.setattr(clock, "sleep", lambda _: pytest.fail("the thread waited for its own fork"))
    monkeypatch.setattr(forking, "time", clock)
    monkeypatch.setattr(forking, "_forks", [])
    monkeypatch.setattr(forking, "_this_thread", threading.local())
    forking._before_fork()
    assert forking.delays_fork(lambda: "done")() == "done"


@pytest.mark.slow
def test_child_closes_handle_during_cleanup(shm_daemon):
    """A signal handler or a finalizer can run at any point of the library's at-fork hook."""
    before = resources()

    def check():
        sys.setprofile(None)
        assert resources() <= before

    def close_in_child():
        if os.getpid() != parent:
            vq.close()

    parent = os.getpid()
    with blocking.Votequorum.initialize() as vq:
        vq.fileno()
        for place in range(1, 60, 4):
            with signal_at(place, close_in_child):
                in_child(check)
            assert vq.getinfo(timeout=DEADLINE).node_id == 1, (
                f"wrong response after a signal at point {place}"
            )


# --- ways of holding a handle ---

HOLDING = """
import contextvars, os, threading
from concurrent.futures import ThreadPoolExecutor

in_child = []
os.register_at_fork(after_in_child=lambda: [hook() for hook in in_child])  # runs before the library's hook

from votequorum_ipc import BadHandle
from votequorum_ipc.blocking import Votequorum

local = threading.local()
variable = contextvars.ContextVar("handle")

def connect():
    vq = Votequorum.initialize()
    vq.trackstart()
    return vq

def session():
    with connect() as vq:
        yield vq

class Owner:
    def __init__(self):
        self.vq = connect()

    def __del__(self):
        try:
            self.vq.trackstop()
        except BadHandle:
            pass
        self.vq.close()

def hold():
    {hold}

def use():
    with {handle} as vq:
        print(vq.getinfo(timeout=10).node_id, type(vq.next_event(timeout=10)).__name__)
        vq.trackstop(timeout=10)

with ThreadPoolExecutor(1) as thread:
    thread.submit(hold).result()
    if os.fork() == 0:
        os._exit(0)
    assert os.wait()[1] == 0
    thread.submit(use).result()
"""

HOLDERS = {
    "thread local": ("local.vq = connect()", "local.vq"),
    "context variable": ("variable.set(connect())", "variable.get()"),
    "generator": ("local.session = session(); local.vq = next(local.session)", "local.vq"),
    "finalizer": ("local.owner = Owner()", "local.owner.vq"),
    "earlier hook": ("local.vq = connect(); in_child.append(local.vq.close)", "local.vq"),
}


@pytest.mark.extended
@pytest.mark.parametrize("holder", HOLDERS)
def test_child_drops_handle_of_other_thread(daemon, holder):
    """CPython frees the state of the other threads before it calls the hooks of `os.register_at_fork`."""
    hold, handle = HOLDERS[holder]
    options = ("-Wdefault::ResourceWarning", "-Wignore:This process:DeprecationWarning")
    done = run(daemon, HOLDING.format(hold=hold, handle=handle), *options)
    assert (done.stdout, done.stderr) == ("1 NodelistNotification\n", "")


CRASHING = """
import asyncio, os, sys
from votequorum_ipc import Cpg

async def join():
    cpg = await Cpg.initialize()
    await cpg.join("group")
    await cpg.next_event()
    os._exit(0)

async def main():
    task = asyncio.create_task(join())
    await asyncio.sleep(0)
    if os.fork() == 0:
        sys.stdin.read()
        os._exit(0)
    await task

asyncio.run(main())
"""


def test_dead_parent_leaves_its_group(shm_daemon):
    """The parent forks during the handshake, and the child outlives it."""
    with blocking.Cpg.initialize() as observer:
        observer.join("group")
        observer.next_event(timeout=DEADLINE)
        command = shm_daemon.host.command([sys.executable, "-c", CRASHING])
        with subprocess.Popen(command, stdin=subprocess.PIPE):
            assert observer.next_event(timeout=DEADLINE).joined
            assert observer.next_event(timeout=DEADLINE).left
