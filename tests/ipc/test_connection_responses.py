"""How a connection waits for responses, which each test sends by hand."""

import struct
from functools import partial

import pytest
import trio
import trio.testing

from votequorum_ipc._runtime.silence import move_on_after_silence


def message(id_):
    return struct.pack("=i4xi4x8x", id_, SIZE)


SIZE = 24
REQUEST = message(1)
RESPONSE = message(2)
PROBE = message(3)
PROBE_RESPONSE = message(4)


@pytest.fixture
async def connection(manual_server):
    async with await manual_server.connect() as connection:
        yield connection


async def respond(server, *responses):
    await trio.testing.wait_all_tasks_blocked()
    server.take_requests()
    for response in responses:
        server.respond(response)


async def request_optional(connection):
    return await connection._request_optional(
        REQUEST, PROBE, lambda response: response == PROBE_RESPONSE, response_size=SIZE
    )


@pytest.mark.parametrize("transport", ["socket"])
async def test_requests_are_pipelined_by_default(manual_server, connection):
    """With shared memory, the later requests would wait until the server has read the first."""
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(partial(connection.request, REQUEST, response_size=SIZE))
        await trio.testing.wait_all_tasks_blocked()
        assert manual_server.take_requests() == [REQUEST] * 3
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("responses", "result"),
    [([RESPONSE, PROBE_RESPONSE], RESPONSE), ([PROBE_RESPONSE], None)],
    ids=["sent", "skipped"],
)
async def test_optional_response_is_returned(manual_server, connection, nursery, responses, result):
    nursery.start_soon(respond, manual_server, *responses)
    assert await request_optional(connection) == result


async def test_optional_request_can_be_cancelled(connection, autojump_clock):
    """The caller must not conclude that the daemon has skipped the response."""
    with pytest.raises(trio.TooSlowError), trio.fail_after(1):
        await request_optional(connection)


async def test_cancelled_request_is_owed_a_response(manual_server, connection, autojump_clock):
    with trio.move_on_after(1):
        await connection.request(REQUEST)
    assert connection._expects_response()
    await respond(manual_server, RESPONSE)
    connection.queued_events()
    assert not connection._expects_response()


async def test_blocked_loop_is_not_silence(manual_server, connection, nursery, mock_clock):
    """The response arrives in time, but another task keeps the caller from reading it."""

    async def respond_and_block():
        await trio.testing.wait_all_tasks_blocked()
        # The server leaves the request unread, so with shared memory, only polling finds the response.
        manual_server.respond(RESPONSE)
        mock_clock.jump(10)

    nursery.start_soon(respond_and_block)
    with move_on_after_silence(1) as scope:
        assert await connection.request(REQUEST) == RESPONSE
    assert not scope.cancelled_caught
    assert not scope.has_silence
