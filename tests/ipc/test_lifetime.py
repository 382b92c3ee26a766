"""Each method of a connection checks that the connection is usable before it touches the transport."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from harness.waiting import DEADLINE
from votequorum_ipc import BadHandle, Library, TryAgain
from votequorum_ipc.ipc import let_servers_end, wait_for_any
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
