"""The socket transport's count of queued requests, which corosync trusts.

If it is too low, corosync takes one request per turn of its main loop. If it is too high, corosync blocks to
wait for a request that doesn't exist.
"""

from __future__ import annotations

import socket

import pytest
import trio
import trio.testing

from harness.daemon import Daemon
from harness.waiting import eventually_async
from tests.ipc.support import GETINFO
from votequorum_ipc.errors import Library
from votequorum_ipc.ipc import connect
from votequorum_ipc.wire import cpg
from votequorum_ipc.wire.setup import CONTROL_BLOCK

MCAST = cpg.MCAST.encode(guarantee=cpg.AGREED, message=b"no response")


def request_count(daemon: Daemon) -> int:
    [directory] = daemon.connections()
    [control] = directory.glob("qb-control-*")
    return CONTROL_BLOCK.parse(control.read_bytes()).request.sent


class WatchedSends:
    """Counts the datagrams that the kernel accepts, and can interrupt a send as Ctrl-C would."""

    def __init__(self) -> None:
        self.accepted = 0
        self.has_blocked = False
        self.interrupt_after: int | None = None


@pytest.fixture
def sends(monkeypatch: pytest.MonkeyPatch) -> WatchedSends:
    watched = WatchedSends()
    real_send = socket.socket.send

    def send(sock: socket.socket, data: bytes, flags: int = 0) -> int:
        if sock.type != socket.SOCK_DGRAM:
            return real_send(sock, data, flags)
        if watched.accepted == watched.interrupt_after:
            raise KeyboardInterrupt
        try:
            size = real_send(sock, data, flags)
        except BlockingIOError:
            watched.has_blocked = True
            raise
        watched.accepted += 1
        return size

    monkeypatch.setattr(socket.socket, "send", send)
    return watched


async def test_batch_is_counted(socket_daemon: Daemon) -> None:
    async with await connect("votequorum") as connection:
        async with trio.open_nursery() as nursery:
            with socket_daemon.frozen():
                nursery.start_soon(lambda: connection.request_all([GETINFO] * 4, response_size=400))
                await trio.testing.wait_all_tasks_blocked()
                assert request_count(socket_daemon) == 4
        assert request_count(socket_daemon) == 0


async def test_one_way_requests_are_counted(socket_daemon: Daemon) -> None:
    async with await connect("cpg") as connection:
        with socket_daemon.frozen():
            for _ in range(3):
                await connection.send(MCAST)
            assert request_count(socket_daemon) == 3
        await connection.request(cpg.LOCAL_GET.encode())
        assert request_count(socket_daemon) == 0


async def test_full_socket_adds_no_count(socket_daemon: Daemon, sends: WatchedSends) -> None:
    async def send_until_full() -> None:
        while not sends.has_blocked:
            await connection.send(MCAST)

    async with await connect("cpg") as connection:
        async with trio.open_nursery() as nursery:
            with socket_daemon.frozen():
                nursery.start_soon(send_until_full)
                await eventually_async(lambda: sends.has_blocked)
                assert request_count(socket_daemon) == sends.accepted
        await connection.request(cpg.LOCAL_GET.encode())
        assert request_count(socket_daemon) == 0


@pytest.mark.parametrize("sent", [0, 2])
async def test_interrupted_send_adds_no_count(socket_daemon: Daemon, sends: WatchedSends, sent: int) -> None:
    sends.interrupt_after = sent
    async with await connect("votequorum") as connection:
        with socket_daemon.frozen():
            with pytest.raises(KeyboardInterrupt):
                await connection.request_all([GETINFO] * 4, response_size=400)
            assert request_count(socket_daemon) == sent
        with pytest.raises(Library, match="KeyboardInterrupt"):
            await connection.request(GETINFO)
