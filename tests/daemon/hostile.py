"""A client that corrupts its own connection, for testing servers."""

from __future__ import annotations

import os
import struct
from pathlib import Path

import trio

from harness.waiting import DEADLINE
from votequorum_ipc.ipc.handshake import Setup, set_up
from votequorum_ipc.ring.buffer import Ring
from votequorum_ipc.testing import SimulatedCluster
from votequorum_ipc.wire import votequorum as wire
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import RING_HEADER

GETINFO = wire.GETINFO.encode(nodeid=0)
WORD = struct.Struct("=I")


def words(*values: int) -> bytes:
    return b"".join(map(WORD.pack, values))


class HostileClient:
    """A client that completes the handshake correctly, and then misuses its files and its socket."""

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.socket = setup.socket
        self.response = setup.response

    @classmethod
    async def connect(cls, cluster: SimulatedCluster, service: str = "votequorum") -> HostileClient:
        return cls(await set_up(service, 8192, cluster.address(1)))

    @property
    def directory(self) -> Path:
        return Path(self.response.request).parent

    def file(self, direction: str, part: str = "header") -> str:
        return f"{getattr(self.response, direction)}-{part}"

    def poke(self, direction: str, field: str, value: bytes) -> HostileClient:
        """Overwrite a field of a ring's header, without mapping it."""
        self.write(self.file(direction), offset_of(RING_HEADER, field), value)
        return self

    def write(self, path: str, offset: int, value: bytes) -> None:
        fd = os.open(path, os.O_RDWR)
        try:
            os.pwrite(fd, value, offset)
        finally:
            os.close(fd)

    def send_request(self, request: bytes = GETINFO) -> HostileClient:
        """Put a valid request into the ring, and send the notification byte."""
        ring = Ring.open(self.response.request, self.response.max_msg_size)
        try:
            assert ring.write(request)
        finally:
            ring.close()
        self.send_notification_bytes()
        return self

    def send_notification_bytes(self, count: int = 1) -> None:
        self.socket.send(bytes(count))

    async def wait_closed(self) -> None:
        """Wait for the server to close the connection, and check that the connection's directory is gone."""
        with trio.fail_after(DEADLINE):
            while await self._receive():
                pass
        assert not self.directory.exists()

    async def _receive(self) -> bytes:
        await trio.lowlevel.wait_readable(self.socket)
        try:
            return self.socket.recv(4096)
        except ConnectionResetError:
            return b""

    def close(self) -> None:
        self.socket.close()
