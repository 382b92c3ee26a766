"""Fixtures for the tests of connections."""

import pytest

from tests.ipc.manual_server import SERVERS
from tests.ipc.server_thread import threaded_server
from votequorum_ipc.ring import sockets


@pytest.fixture
def server_thread(transport):
    """A service in another thread, over each transport in turn."""
    with threaded_server(transport) as server_thread:
        yield server_thread


@pytest.fixture
def manual_server(transport):
    """A server that the test operates by hand, over each transport in turn."""
    with SERVERS[transport]() as server:
        yield server


@pytest.fixture
def fake_sender(monkeypatch):
    """A function that changes the credentials of handshake responses, such as `fake_sender(uid=5)`."""
    parse = sockets.credentials

    def fake(**changes):
        monkeypatch.setattr(sockets, "credentials", lambda ucred: parse(ucred)._replace(**changes))

    return fake
