"""A hostile server drops no request when it disconnects. libqb would wait two seconds for the response."""

import contextlib
import math
import threading

import pytest
import trio

from harness.waiting import DEADLINE, eventually
from tests.support import both_transports
from votequorum_ipc import CsErrorCode
from votequorum_ipc.fuzzing._hostile_client.raw_connection import RawConnection
from votequorum_ipc.fuzzing._hostile_server.activity import Activity
from votequorum_ipc.fuzzing._hostile_server.requests import RequestHandler
from votequorum_ipc.fuzzing.server import running_server
from votequorum_ipc.strategies import ServerScript
from votequorum_ipc.wire import quorum, reply_error


@contextlib.contextmanager
def client_with_unseen_request(transport, monkeypatch, server_stack):
    """Send a request while the server is waiting. Yield the client, and an event that makes it seem idle."""
    is_waiting, is_idle = threading.Event(), threading.Event()

    async def wait_for_client(*arguments):
        is_waiting.set()
        await trio.to_thread.run_sync(is_idle.wait, abandon_on_cancel=True)
        return False

    monkeypatch.setattr(Activity, "wait_for_client", wait_for_client)
    script = ServerScript(transport, healthy=True)
    server = server_stack.enter_context(running_server(script, idle_timeout=math.inf))
    with contextlib.closing(RawConnection("quorum", server.address, 8192, DEADLINE)) as client:
        assert is_waiting.wait(DEADLINE)
        client.send(quorum.GETQUORATE.encode(), posts=1, bells=1, chunk_size=None)
        try:
            yield client, is_idle
        finally:
            is_idle.set()


@both_transports
def test_stopping_server_responds(transport, monkeypatch):
    with (
        contextlib.ExitStack() as server,
        client_with_unseen_request(transport, monkeypatch, server) as (client, _),
    ):
        server.close()
        assert reply_error(client.receive() or b"") == CsErrorCode.OK


@both_transports
def test_idle_client_gets_response(transport, monkeypatch):
    with (
        contextlib.ExitStack() as server,
        client_with_unseen_request(transport, monkeypatch, server) as (client, is_idle),
    ):
        is_idle.set()
        assert reply_error(eventually(client.receive)) == CsErrorCode.OK


def test_later_request_fails_immediately(monkeypatch):
    """Between the last response and the disconnect, libqb must be unable to send a notification byte."""
    has_finished, may_disconnect = threading.Event(), threading.Event()
    finish = RequestHandler.finish

    async def finish_slowly(handler):
        await finish(handler)
        has_finished.set()
        may_disconnect.wait(DEADLINE)

    monkeypatch.setattr(RequestHandler, "finish", finish_slowly)
    with (
        contextlib.ExitStack() as server,
        client_with_unseen_request("shm", monkeypatch, server) as (client, is_idle),
    ):
        server.callback(may_disconnect.set)
        is_idle.set()
        assert has_finished.wait(DEADLINE)
        with pytest.raises(BrokenPipeError):
            client._socket.send(b"\0")
