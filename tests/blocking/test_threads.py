"""Threads and greenlets that share a blocking handle."""

from __future__ import annotations

import contextlib
import errno
import importlib.util
import os
import select
import subprocess
import sys
import threading
import types
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from harness.waiting import DEADLINE, eventually
from tests.ipc.server_thread import IMMEDIATE, number_in, request, threaded_server
from tests.support import assert_no_leaks
from votequorum_ipc import BadHandle, CpgMessage, DispatchFlags, Timeout, TrackFlags, TrackType, ValueType
from votequorum_ipc._runtime import backend
from votequorum_ipc._runtime.blocking_backend import RunLock, run_blocking
from votequorum_ipc.blocking import Cfg, Cmap, Cpg, Quorum, Votequorum
from votequorum_ipc.ipc import connect, wait_for_any

pytestmark = pytest.mark.sweep

THREADS = 8


@pytest.fixture
def pool():
    with ThreadPoolExecutor(THREADS + 1) as pool:
        yield pool


def wait_for_sleepers(lock, count):
    eventually(lambda: len(lock.sleepers) == count)


@pytest.mark.parametrize("rounds", [60, pytest.param(3000, marks=pytest.mark.thorough)])
def test_threads_get_own_responses(any_daemon, pool, rounds):
    prefix = f"threads.{os.urandom(4).hex()}."
    seen = {f"{prefix}{thread}": [] for thread in range(THREADS)}

    def notify(change):
        assert cmap.get(f"{change.key}.name", timeout=DEADLINE) == change.key
        seen[change.key].append(change.new)

    def work(key):
        for number in range(rounds):
            cmap.set(key, number, ValueType.UINT32, timeout=DEADLINE)
            assert cmap.get(key, timeout=DEADLINE) == number
            if number % 10 == 0:
                assert cmap.items(key, timeout=DEADLINE) == {key: number, f"{key}.name": key}
                # An abandoned response must not reach another thread either.
                with contextlib.suppress(Timeout):
                    assert cmap.get(f"{key}.name", timeout=1e-4) == key

    with assert_no_leaks(), Cmap.initialize(notify=notify) as cmap:
        for key in seen:
            cmap.set(f"{key}.name", key)
            cmap.track_add(key, TrackType.ADD | TrackType.MODIFY)
        dispatching = pool.submit(cmap.dispatch)
        list(pool.map(work, seen))
        eventually(lambda: dispatching.done() or all(len(values) == rounds for values in seen.values()))
        wait_for_sleepers(cmap._lock, 1)
        cmap.finalize()
        dispatching.result(DEADLINE)
    with Cmap.initialize() as cmap:
        for key in cmap.keys(prefix):
            cmap.delete(key)
    assert seen == {key: list(range(rounds)) for key in seen}


def test_each_cpg_message_is_received_only_once(any_daemon, pool):
    """With several receiving threads, each message is delivered to exactly one of them."""
    messages = [b"%d" % number for number in range(200)]

    def receive(count):
        return [cpg.next_event(timeout=DEADLINE) for _ in range(count)]

    with Cpg.initialize() as cpg:
        cpg.join(f"group-{os.urandom(4).hex()}")
        while cpg.member not in getattr(cpg.next_event(timeout=DEADLINE), "joined", ()):
            pass
        receivers = [pool.submit(receive, 50) for _ in range(4)]
        list(pool.map(cpg.mcast, messages))
        events = [event for receiver in receivers for event in receiver.result(DEADLINE)]
    assert {type(event) for event in events} == {CpgMessage}
    assert sorted(event.message for event in events) == sorted(messages)


@pytest.mark.parametrize("client", [Votequorum, Quorum, Cmap, Cfg, Cpg])
def test_finalize_wakes_waiting_threads(any_daemon, pool, client):
    """`dispatch` returns, and `next_event` raises `BadHandle`."""
    with assert_no_leaks():
        handle = pool.submit(client.initialize).result()
        dispatching = [pool.submit(handle.dispatch), pool.submit(handle.dispatch, DispatchFlags.ONE)]
        waiting = pool.submit(handle.next_event)
        wait_for_sleepers(handle._lock, 3)
        handle.finalize()
        assert [each.result(DEADLINE) for each in dispatching] == [None, None]
        assert isinstance(waiting.exception(DEADLINE), BadHandle)


def test_callback_does_not_block_other_threads(any_daemon, pool):
    in_callback, may_return = threading.Event(), threading.Event()

    def notify(_):
        in_callback.set()
        may_return.wait(DEADLINE)

    vq = Votequorum.initialize(quorum_notify=notify)
    dispatching = pool.submit(vq.dispatch)
    vq.trackstart()
    assert in_callback.wait(DEADLINE)
    assert vq.getinfo().node_id == 1
    vq.finalize()
    may_return.set()
    assert dispatching.result(DEADLINE) is None


def test_finalize_in_callback_raises_bad_handle(any_shm_daemon):
    vq = Votequorum.initialize(quorum_notify=lambda _: vq.finalize())
    vq.trackstart()
    with pytest.raises(BadHandle, match="by a callback"):
        vq.dispatch(timeout=DEADLINE)


def test_call_queued_behind_another_times_out(any_daemon, pool):
    with Votequorum.initialize() as vq:
        with any_daemon.frozen():
            slow = pool.submit(vq.getinfo)
            wait_for_sleepers(vq._lock, 1)
            with pytest.raises(Timeout):
                vq.getinfo(99, timeout=0.01)
        assert slow.result(DEADLINE).node_id == vq.getinfo().node_id == 1


def test_call_times_out_if_other_thread_holds_lock(any_shm_daemon, pool):
    with Votequorum.initialize() as vq:
        vq._lock.acquire()
        error = pool.submit(vq.getinfo, timeout=0.01).exception(DEADLINE)
        vq._lock.release()
        assert isinstance(error, Timeout)
        assert pool.submit(vq.getinfo).result(DEADLINE).node_id == 1


@pytest.mark.parametrize("method", ["finalize", "close"])
def test_close_outlasts_busy_thread(any_shm_daemon, pool, monkeypatch, method):
    """The timeout expires while another thread is in the middle of a call."""
    monkeypatch.setattr("votequorum_ipc._runtime.run_lock._MIN_TIMEOUT", 0)
    with Cmap.initialize() as cmap:

        async def keep_busy():
            closing = pool.submit(getattr(cmap, method), timeout=0)
            eventually(lambda: closing.done() or cmap._lock._is_contended)
            return closing

        run_blocking(keep_busy(), None, cmap._lock).result(DEADLINE)
        with pytest.raises(BadHandle):
            cmap.get("totem.cluster_name")


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_forked_child_does_not_deadlock_on_handle(any_shm_daemon):
    """The child raises `BadHandle` instead of waiting for a lock that another thread holds."""
    with Votequorum.initialize() as vq, ThreadPoolExecutor(1) as pool:
        pool.submit(vq._lock.acquire).result()
        pid = os.fork()
        if pid == 0:
            try:
                vq.getinfo(timeout=DEADLINE)
            except BadHandle:
                os._exit(0)
            finally:
                os._exit(1)
        pool.submit(vq._lock.release).result()
        assert os.waitpid(pid, 0)[1] == 0


@pytest.mark.parametrize("cause", ["event", "interrupt", "close"])
def test_blocked_thread_can_be_woken(pool, cause):
    """Another thread ends the wait by queuing an event, interrupting, or closing the connection."""
    lock = RunLock()

    async def create_event():
        return backend.current().event()

    async def act():
        assert number_in(await connection.request(request(IMMEDIATE, 5))) == 5
        if cause == "event":
            server.do(server.service.notify_all)
            eventually(connection.queued_events)  # consumes the edge
        elif cause == "interrupt":
            interrupt.set()
        else:
            await connection.aclose()

    with threaded_server("shm") as server, assert_no_leaks():
        connection = run_blocking(connect("held", address=server.address), DEADLINE, lock)
        interrupt = run_blocking(create_event())
        waiting = pool.submit(run_blocking, wait_for_any([connection], interrupt=interrupt), DEADLINE, lock)
        wait_for_sleepers(lock, 1)
        run_blocking(act(), DEADLINE, lock)
        assert waiting.result(DEADLINE) is (cause != "interrupt")
        run_blocking(connection.aclose(), None, lock)
        eventually(lambda: not server.service.clients)


@pytest.mark.parametrize("failure", [None, PermissionError(errno.EPERM, "seccomp")])
def test_client_works_if_eventfd_is_unavailable(any_shm_daemon, pool, monkeypatch, failure):
    """`select` and `dispatch` must work if `os.eventfd` is missing or forbidden by seccomp."""
    if failure is None:
        monkeypatch.delattr(os, "eventfd", raising=False)
    else:
        monkeypatch.setattr(os, "eventfd", mock.Mock(side_effect=failure), raising=False)
    with Votequorum.initialize() as vq:
        assert select.select([vq], [], [], 0)[0] == []
        vq.trackstart(flags=TrackFlags.CURRENT)
        vq.getinfo()
        assert select.select([vq], [], [], 0)[0] == [vq]
        dispatching = pool.submit(vq.dispatch)
        wait_for_sleepers(vq._lock, 1)
    assert dispatching.result(DEADLINE) is None


@pytest.mark.parametrize("module", ["asyncio", "asyncio.events", "logging", "trio", "gevent.monkey"])
def test_call_succeeds_during_concurrent_import(any_shm_daemon, monkeypatch, module):
    """Another thread may be in the middle of importing the module."""
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, module, types.ModuleType(module))
        with Quorum.initialize() as quorum:
            assert quorum.getquorate() is True


GREEN = """
import importlib, sys, time
if sys.argv[2] == "before":
    import votequorum_ipc
if sys.argv[1] == "gevent":
    importlib.import_module("gevent.monkey").patch_all()
else:
    importlib.import_module("eventlet").monkey_patch()
import threading
from votequorum_ipc import Timeout
from votequorum_ipc.blocking import Cmap, Votequorum, cluster_status

def start(function, *args):
    thread = threading.Thread(target=function, args=args)
    thread.start()
    return thread

def ask(key):
    for _ in range(30):
        results.append(cmap.get(key, timeout=60) == expected[key])

expected = {"quorum.provider": "corosync_votequorum", "runtime.votequorum.this_node_id": 1}
results, events = [], []
with Cmap.initialize() as cmap, Votequorum.initialize(quorum_notify=events.append) as vq:
    dispatching = [start(vq.dispatch), start(cmap.dispatch)]
    for thread in [start(ask, key) for key in [*expected] * 4]:
        thread.join()
    vq.trackstart()
    while not events:
        time.sleep(0.001)
    try:
        vq.next_event(timeout=0.01)
    except Timeout:
        print("timeout")
    vq.fileno()
for thread in dispatching:
    thread.join()
print(results.count(True), len(events), cluster_status(timeout=60).quorate)
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("library", "imported"),
    [
        ("gevent", "before"),
        ("eventlet", "after"),
        pytest.param("gevent", "after", marks=pytest.mark.thorough),
        pytest.param("eventlet", "before", marks=pytest.mark.thorough),
    ],
)
def test_greenlets_share_handle(daemon, library, imported):
    if importlib.util.find_spec(library) is None:
        pytest.skip(f"{library} is not installed")
    command = daemon.host.command([sys.executable, "-W", "ignore", "-c", GREEN, library, imported])
    run = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert "Traceback" not in run.stderr, run.stderr
    assert run.stdout == "timeout\n240 1 True\n"
