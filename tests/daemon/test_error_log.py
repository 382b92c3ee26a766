"""A service's own errors are logged, but a client can't fill the log."""

from __future__ import annotations

import contextlib
import logging
import os

import construct as c
import pytest

from votequorum_ipc import CsError, CsErrorCode, InvalidParam, MessageError
from votequorum_ipc.daemon import Service, open_server, routes
from votequorum_ipc.ipc import connect
from votequorum_ipc.wire import ServiceMessages, reply_error

MESSAGES = ServiceMessages("adder")
ADD = MESSAGES.request("add", 0, "a" / c.Int16un, "b" / c.Int16un)
SUM = MESSAGES.response("add", 0, "total" / c.Int16un)
CONFUSE = MESSAGES.request("confuse", 1)

OVERFLOW = ADD.encode(a=65535, b=1)
TRUNCATED = CONFUSE.encode().replace(b"\1", b"\0")


class Adder(Service):
    name = "adder"

    def add(self, client, request):
        client.respond(SUM.encode(total=request.a + request.b))

    def confuse(self, client, _request):
        SUM.decode(b"")

    routes = routes((ADD, add), (CONFUSE, confuse))


class Unrouted(Adder):
    def process(self, client, message):
        self.add(client, ADD.decode(message))


async def call(service, *requests):
    """Send each request on its own connection. Return the error codes, or None for a disconnect."""
    address = f"@error-log-{os.getpid()}"
    codes = [None] * len(requests)
    async with open_server() as server:
        server.listen(service, address)
        for index, request in enumerate(requests):
            with contextlib.suppress(CsError):
                async with connect("adder", address=address) as connection:
                    codes[index] = reply_error(await connection.request(request))
    return codes


@pytest.fixture
def logged(caplog):
    """A function that returns the types of the exceptions that were logged above DEBUG."""
    caplog.set_level(logging.INFO)
    return lambda: [record.exc_info[0] for record in caplog.records]


@pytest.mark.parametrize("service", [Adder, Unrouted])
async def test_handler_error_is_logged(service, logged, caplog):
    assert await call(service(), OVERFLOW, ADD.encode(a=1, b=1)) == [None, CsErrorCode.OK]
    assert logged() == [InvalidParam]
    assert caplog.records[0].levelno == logging.ERROR
    assert "65536" in caplog.text
    assert "in add" in caplog.text


async def test_each_error_is_logged_once(logged):
    await call(Adder(), OVERFLOW, CONFUSE.encode(), ADD.encode(a=65535, b=2), CONFUSE.encode())
    assert logged() == [InvalidParam, MessageError]


@pytest.mark.parametrize(("service", "code"), [(Adder, CsErrorCode.INVALID_PARAM), (Unrouted, None)])
async def test_malformed_request_is_not_logged(service, code, logged):
    assert await call(service(), TRUNCATED) == [code]
    assert not logged()


async def test_error_in_connected_is_logged(logged):
    class Greeting(Adder):
        def connected(self, client):
            client.notify(SUM.encode(total=-1))

    assert await call(Greeting(), OVERFLOW) == [None]
    assert logged() == [InvalidParam]


async def test_decoding_in_connected_is_logged(logged):
    class Greeting(Adder):
        def connected(self, client):
            SUM.decode(b"")

    await call(Greeting(), OVERFLOW)
    assert logged() == [MessageError]


async def test_handled_error_is_not_logged(logged):
    class Catching(Adder):
        def process(self, client, message):
            try:
                super().process(client, message)
            except InvalidParam:
                client.respond(SUM.encode(total=0))

    assert await call(Catching(), OVERFLOW) == [CsErrorCode.OK]
    assert not logged()
