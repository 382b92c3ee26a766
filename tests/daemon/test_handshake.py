"""The simulator and the hostile server identify a client, whenever its connection request arrives."""

import os
import socket

import pytest

from votequorum_ipc._addresses import abstract
from votequorum_ipc.daemon import listener
from votequorum_ipc.daemon.handshake import receive_request
from votequorum_ipc.fuzzing import hostile_server
from votequorum_ipc.fuzzing._hostile_server import connection
from votequorum_ipc.strategies import ServerScript
from votequorum_ipc.testing import simulated_cluster_in_thread
from votequorum_ipc.wire.setup import CONNECTION_REQUEST


@pytest.fixture(params=["simulator", "hostile"])
def address(request):
    if request.param == "simulator":
        with simulated_cluster_in_thread(nodes=1) as cluster:
            yield cluster.address(1)
    else:
        with hostile_server(ServerScript()) as address:
            yield address


def test_request_right_after_accept(address, monkeypatch):
    """A client need not set SO_PASSCRED, because libqb sets it on the listening socket."""
    pids = []

    async def receive_late(sock):
        client.sendall(CONNECTION_REQUEST.encode(max_msg_size=8192))
        credentials, size = await receive_request(sock)
        pids.append(credentials.pid)
        return credentials, size

    monkeypatch.setattr(listener, "receive_request", receive_late)
    monkeypatch.setattr(connection, "receive_request", receive_late)
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(abstract(address[1:].format(service="quorum")))
        client.recv(1)
    assert pids == [os.getpid()]
