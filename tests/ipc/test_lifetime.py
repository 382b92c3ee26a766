"""Each method of a connection checks that the connection is usable before it touches the transport."""

import functools
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from harness.waiting import DEADLINE
from votequorum_ipc import BadHandle, Library, TryAgain
from votequorum_ipc._runtime.blocking_backend import RunLock, run_blocking
from votequorum_ipc.ipc import let_servers_end, lingering, wait_for_any
from votequorum_ipc.ipc.transport import FLOW_CONTROL_TRY_AGAIN

REQUESTS = {
    "request": lambda connection: connection.request(b"request"),
    "request_pair": lambda connection: connection.request_pair(b"request", lambda _: None),
    "send": lambda connection: connection.send(b"request"),
    "_request_optional": lambda connection: connection._request_optional(
        b"request", b"probe", bool, response_size=1
    ),
}
each_request = pytest.mark.parametrize("call", REQUESTS.values(), ids=REQUESTS)

each_accessor = pytest.mark.parametrize(
    "method", ["next_event_nowait", "peek_event", "queued_events", "fileno", "_is_paused", "_check_open"]
)


@pytest.fixture
def transport():
    return "shm"


@pytest.fixture
async def connection(manual_server, fake_sender):
    """A connection with an unread event."""
    fake_sender(pid=0)  # don't wait for the server's process to exit
    async with await manual_server.connect() as connection:
        manual_server.notify(b"event")
        assert connection.queued_events() == 1
        yield connection


def in_other_thread(function, *args):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *args).result(DEADLINE)


def run_in_other_thread(function, *args):
    async def main():
        with trio.fail_after(DEADLINE):
            await function(*args)

    in_other_thread(trio.run, main)


# --- closed ---


@each_request
async def test_closed_connection_refuses_request(connection, call):
    await connection.aclose()
    with trio.fail_after(DEADLINE), pytest.raises(BadHandle, match="finalized"):
        await call(connection)


@each_accessor
async def test_closed_connection_refuses_access(connection, method):
    await connection.aclose()
    with pytest.raises(BadHandle, match="finalized"):
        getattr(connection, method)()


# --- in another thread ---


@each_request
async def test_other_thread_cannot_send(manual_server, connection, call):
    with pytest.raises(BadHandle, match="another thread"):
        run_in_other_thread(call, connection)
    assert manual_server.take_requests() == []


async def test_other_thread_cannot_post(manual_server, connection):
    in_other_thread(connection.post, b"request")
    assert manual_server.take_requests() == []


@each_accessor
async def test_other_thread_has_no_access(connection, method):
    with pytest.raises(BadHandle, match="another thread"):
        in_other_thread(getattr(connection, method))


@pytest.mark.parametrize("function", [wait_for_any, let_servers_end])
async def test_other_thread_cannot_wait(connection, function):
    with pytest.raises(BadHandle, match="another thread"):
        run_in_other_thread(function, [connection])


async def test_connection_is_only_shared_with_owner(connection):
    """At exit, we leave a connection open if a remaining thread could still use it."""
    owner = threading.get_ident()
    assert connection._lifetime.is_shared_with({owner})
    assert not connection._lifetime.is_shared_with({owner + 1})


@pytest.mark.parametrize(("threads", "is_shared"), [(set(), False), ({1}, True)])
def test_locked_connection_is_shared_with_all(manual_server, threads, is_shared):
    lock = RunLock()
    connection = run_blocking(manual_server.connect(), DEADLINE, lock)
    try:
        assert connection._lifetime.is_shared_with(threads) == is_shared
    finally:
        run_blocking(connection.aclose(), None, lock)


async def test_only_owner_can_close(connection):
    with pytest.raises(BadHandle, match="another thread"):
        run_in_other_thread(connection.aclose)
    assert in_other_thread(connection._is_known_unusable)
    assert not connection._is_known_unusable()
    await connection.aclose()
    run_in_other_thread(connection.aclose)
    run_in_other_thread(wait_for_any, [connection])


# --- refused by the server ---


@each_request
async def test_lost_connection_refuses_request(manual_server, connection, call):
    manual_server.socket.close()
    connection.queued_events()
    assert connection.has_failed
    assert not connection._is_known_unusable()
    with trio.fail_after(DEADLINE), pytest.raises(Library, match="closed the connection"):
        await call(connection)
    assert connection._is_known_unusable()


async def test_lost_connection_drops_post(manual_server, connection):
    manual_server.socket.close()
    connection.queued_events()
    connection.post(b"request")
    assert connection._exchange.is_idle()


@each_request
async def test_flow_control_refuses_request(manual_server, connection, call):
    manual_server.set_flow_control(FLOW_CONTROL_TRY_AGAIN)
    with trio.fail_after(DEADLINE), pytest.raises(TryAgain):
        await call(connection)
    assert manual_server.take_requests() == []


# --- waiting for the server ---


@pytest.mark.parametrize(
    ("is_lost", "server", "delay"),
    [(True, "parent", 0.03), (True, "unknown", 0), (True, "this process", 0), (False, "parent", 0)],
)
async def test_close_waits_briefly_for_exit(
    manual_server, fake_sender, autojump_clock, is_lost, server, delay
):
    """The server never exits. Several steps of closing share one delay."""
    pids = {"parent": os.getppid(), "unknown": 0, "this process": os.getpid()}
    fake_sender(pid=pids[server])
    async with await manual_server.connect() as connection:
        if is_lost:
            manual_server.socket.close()
        start = trio.current_time()
        await let_servers_end([connection])
    assert trio.current_time() - start == pytest.approx(delay)


@pytest.fixture
async def lingering_server(manual_server, connection):
    """A server that has read a request with a rollback. The client has closed the connection since."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(functools.partial(connection.request, b"request", rollback=lambda _: None))
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert manual_server.take_requests() == [b"request"]
    await connection.aclose()
    return manual_server


async def test_lingering_ends_when_server_hangs_up(lingering_server):
    lingering.release_finished()
    assert lingering_server.client_socket.fileno() != -1
    lingering_server.socket.close()
    lingering.release_finished()
    assert lingering_server.client_socket.fileno() == -1


async def test_exit_warns_once_and_gives_up(lingering_server, monkeypatch, caplog):
    times = [0, 0.19, 0.2, 59.9, 60]
    warnings_so_far = []

    def sleep(_):
        warnings_so_far.append(len(caplog.messages))
        del times[0]

    monkeypatch.setattr(lingering, "_lingering", dict([lingering._lingering.popitem()]))
    monkeypatch.setattr(lingering, "time", SimpleNamespace(monotonic=lambda: times[0], sleep=sleep))
    lingering.finish_at_exit()
    assert warnings_so_far == [0, 0, 1, 1]
    assert lingering_server.client_socket.fileno() == -1
