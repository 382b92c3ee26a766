"""The daemon reads the last message of `send` before a connection closes, or the program is told."""

import contextlib
import gc
import warnings

import pytest

from harness.backends import all_backends, expire, fail_after, settled, task_group, with_tasks
from harness.waiting import DEADLINE
from votequorum_ipc import BadHandle, Library, Timeout
from votequorum_ipc._runtime.backend import move_on_after, sleep
from votequorum_ipc.ipc import lifetime

over_shm = pytest.mark.parametrize("transport", ["shm"])


@pytest.fixture(autouse=True)
def endless_timeout(monkeypatch, fake_sender):
    """A test that waits for no reason hangs."""
    fake_sender(pid=0)  # don't wait for the server's process to exit
    monkeypatch.setattr(lifetime, "_READ_TIMEOUT", 100 * DEADLINE)


@pytest.fixture
def short_timeout(monkeypatch, endless_timeout):
    monkeypatch.setattr(lifetime, "_READ_TIMEOUT", 0.01)


async def send_and_close(server, error=None):
    async with await server.connect() as connection:
        await connection.send(b"last")
        if error is not None:
            raise error


def is_closed(connection):
    return repr(connection).startswith("<closed")


@with_tasks
@pytest.mark.parametrize("error", [None, KeyError, SystemExit])
async def test_close_waits_until_read(manual_server, caplog, error):
    closed = []

    async def client():
        with contextlib.suppress(KeyError, SystemExit):
            async with connection:
                await connection.send(b"last")
                if error is not None:
                    raise error
        closed.append(True)

    connection = await manual_server.connect()
    async with task_group() as group:
        group.start(client)
        await settled()
        assert not closed
        assert manual_server.take_requests() == [b"last"]
    assert closed
    assert not caplog.records


@all_backends()
async def test_unread_message_raises(manual_server, short_timeout):
    connection = await manual_server.connect()
    await connection.send(b"last")
    with pytest.raises(Timeout, match="the last message to 'manual' may be lost"):
        await connection.aclose()
    with pytest.raises(BadHandle):
        connection.fileno()
    await connection.aclose()


@all_backends()
async def test_block_in_except_clause_raises(manual_server, short_timeout):
    try:
        raise KeyError
    except KeyError:
        with pytest.raises(Timeout):
            await send_and_close(manual_server)


async def test_later_request_does_not_hide_message(manual_server, short_timeout):
    connection = await manual_server.connect()
    connection.post(b"first")
    manual_server.take_requests()
    await connection.send(b"last")
    connection.post(b"cleanup")
    manual_server.respond(b"response to the first request")
    with pytest.raises(Timeout):
        await connection.aclose()


async def test_abandoned_request_does_not_hide_message(manual_server, short_timeout):
    connection = await manual_server.connect()
    await connection.send(b"last")
    with move_on_after(0.01):
        await connection.request(b"unread")
    with pytest.raises(Timeout):
        await connection.aclose()


# --- no false alarm ---


@all_backends()
async def test_read_message_does_not_wait(manual_server):
    with fail_after(DEADLINE):
        async with await manual_server.connect() as connection:
            await connection.send(b"last")
            manual_server.take_requests()


async def test_unread_request_does_not_wait(manual_server):
    """A response has proved that the earlier message was read."""
    with fail_after(DEADLINE):
        async with await manual_server.connect() as connection:
            await connection.send(b"message")
            manual_server.take_requests()
            connection.post(b"answered")
            manual_server.take_requests()
            manual_server.respond(b"response")
            connection.post(b"unread")


@all_backends()
@pytest.mark.parametrize("is_posted", [False, True], ids=["request", "post"])
async def test_hang_after_message_is_no_loss(manual_server, short_timeout, is_posted):
    async with await manual_server.connect() as connection:
        await connection.send(b"message")
        manual_server.take_requests()
        if is_posted:
            connection.post(b"unread")
        else:
            with move_on_after(0.01):
                await connection.request(b"unread")


@over_shm
async def test_running_handler_does_not_wait(manual_server):
    """libqb only reads the notification byte once its handler has returned."""
    with fail_after(DEADLINE):
        async with await manual_server.connect() as connection:
            await connection.send(b"last")
            assert manual_server.rings["request"].read() == b"last"


async def test_stopped_clock_does_not_wait(manual_server, mock_clock):
    await send_and_close(manual_server)


# --- the daemon exits ---


@over_shm
async def test_exit_before_reading_raises(manual_server):
    connection = await manual_server.connect()
    await connection.send(b"last")
    manual_server.socket.close()
    with pytest.raises(Library, match="may be lost: the daemon closed the connection"):
        await connection.aclose()


async def test_exit_after_reading_is_no_error(manual_server):
    async with await manual_server.connect() as connection:
        await connection.send(b"shut down")
        manual_server.take_requests()
        manual_server.socket.close()


async def test_exit_is_reported_once(manual_server):
    async with await manual_server.connect() as connection:
        await connection.send(b"last")
        manual_server.socket.close()
        with pytest.raises(Library):
            await connection.next_event()


# --- errors and stops ---


@all_backends()
@pytest.mark.parametrize("error", [KeyError, SystemExit])
async def test_timeout_hides_no_error(manual_server, short_timeout, caplog, error):
    with pytest.raises(error):
        await send_and_close(manual_server, error)
    assert "may be lost" in caplog.text


@with_tasks
async def test_error_survives_timeout_in_cleanup(manual_server, short_timeout):
    """After a timeout, asyncio hides the error in flight until the task is resumed again."""

    async def clean_up():
        with move_on_after(0):
            await sleep(DEADLINE)
        await connection.aclose()

    connection = await manual_server.connect()
    await connection.send(b"last")
    with pytest.raises(KeyError):  # noqa: PT012
        try:
            raise KeyError
        finally:
            await clean_up()


@all_backends()
async def test_ctrl_c_does_not_wait(manual_server):
    with pytest.raises(KeyboardInterrupt):
        await send_and_close(manual_server, KeyboardInterrupt)


@all_backends()
@pytest.mark.parametrize("uses_aclose", [False, True])
async def test_cancelled_block_does_not_wait(manual_server, caplog, uses_aclose):
    connection = await manual_server.connect()
    manager = contextlib.aclosing(connection) if uses_aclose else connection
    with move_on_after(DEADLINE) as scope:
        async with manager:
            await connection.send(b"last")
            expire(scope)
            await sleep(DEADLINE)
    assert scope.cancelled_caught
    assert is_closed(connection)
    assert not caplog.records


@all_backends()
async def test_cancellation_ends_wait(manual_server):
    connection = await manual_server.connect()
    await connection.send(b"last")
    with move_on_after(0.01) as scope:
        await connection.aclose()
    assert scope.cancelled_caught
    assert is_closed(connection)


@with_tasks
async def test_cancelled_wait_hides_no_error(manual_server):
    connection = await manual_server.connect()
    await connection.send(b"last")
    with pytest.raises(KeyError), move_on_after(0.01):
        async with connection:
            raise KeyError
    assert is_closed(connection)


@with_tasks
async def test_send_is_refused_while_closing(manual_server):
    """Otherwise, a busy sender could keep the connection from ever being flushed."""
    connection = await manual_server.connect()
    await connection.send(b"last")
    async with task_group() as group:
        group.start(connection.aclose)
        await settled()
        with pytest.raises(BadHandle):
            await connection.send(b"too late")
        assert manual_server.take_requests() == [b"last"]


async def test_leaked_connection_logs_loss(manual_server, caplog):
    connection = await manual_server.connect()
    await connection.send(b"last")
    with warnings.catch_warnings(action="ignore"):
        del connection
        gc.collect()
    assert "may be lost: the connection was never closed" in caplog.text
