"""A hostile server drops no request when it disconnects. libqb would wait two seconds for the response."""

import contextlib
import math
import threading
from collections.abc import Callable
from typing import NamedTuple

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


class Conversation(NamedTuple):
    client: RawConnection
    stop_server: Callable[[], None]
    become_idle: Callable[[], None]
    """Makes the server conclude that the client is idle."""


@contextlib.contextmanager
def unseen_request(transport, monkeypatch):
    """Send a request while the server is waiting."""
    is_waiting, is_idle = threading.Event(), threading.Event()

    async def wait_for_client(*arguments):
        is_waiting.set()
        await trio.to_thread.run_sync(is_idle.wait, abandon_on_cancel=True)
        return False

    monkeypatch.setattr(Activity, "wait_for_client", wait_for_client)
    script = ServerScript(transport, healthy=True)
    with contextlib.ExitStack() as serving:
        server = serving.enter_context(running_server(script, idle_timeout=math.inf))
        with contextlib.closing(RawConnection("quorum", server.address, 8192, DEADLINE)) as client:
            assert is_waiting.wait(DEADLINE)
            client.send(quorum.GETQUORATE.encode(), posts=1, bells=1, chunk_size=None)
            try:
                yield Conversation(client, serving.close, is_idle.set)
            finally:
                is_idle.set()


@both_transports
def test_stopping_server_responds(transport, monkeypatch):
    with unseen_request(transport, monkeypatch) as conversation:
        conversation.stop_server()
        assert reply_error(conversation.client.receive() or b"") == CsErrorCode.OK


@both_transports
def test_idle_client_gets_response(transport, monkeypatch):
    with unseen_request(transport, monkeypatch) as conversation:
        conversation.become_idle()
        assert reply_error(eventually(conversation.client.receive)) == CsErrorCode.OK


def test_later_request_fails_immediately(monkeypatch):
    """Between the last response and the disconnect, libqb must be unable to send a notification byte."""
    has_finished, may_disconnect = threading.Event(), threading.Event()
    finish = RequestHandler.finish

    async def finish_slowly(handler):
        await finish(handler)
        has_finished.set()
        may_disconnect.wait(DEADLINE)

    monkeypatch.setattr(RequestHandler, "finish", finish_slowly)
    with unseen_request("shm", monkeypatch) as conversation:
        conversation.become_idle()
        try:
            assert has_finished.wait(DEADLINE)
            with pytest.raises(BrokenPipeError):
                conversation.client._socket.send(b"\0")
        finally:
            may_disconnect.set()
