"""Fixtures for the tests of connections."""

import pytest

from tests.ipc.server_thread import threaded_server


@pytest.fixture
def server_thread(transport):
    """A service in another thread, over each transport in turn."""
    with threaded_server(transport) as server_thread:
        yield server_thread
