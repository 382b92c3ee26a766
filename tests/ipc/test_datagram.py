"""Who can send to a client's datagram sockets, whose names every process in the network namespace can see."""

from __future__ import annotations

import socket
from typing import Any

import pytest

from votequorum_ipc import Cpg, TooBig, Votequorum
from votequorum_ipc.testing import simulated_cluster

ENDS = (b"-response", b"-event")
"""The suffixes of the client's socket names."""


def refusal(address: bytes) -> type[OSError] | None:
    """Send to `address` from an unrelated socket. Return the error type, or None if the send succeeds."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as stranger:
        try:
            stranger.sendto(b"from a stranger", address)
        except OSError as error:
            return type(error)
    return None


async def test_unrelated_socket_cannot_send_to_client(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The sockets refuse other senders from the moment that they are bound."""
    told = []
    bind = socket.socket.bind

    class Besieged(socket.socket):
        """A socket that an unrelated socket tries to send to as soon as it is bound."""

        def bind(self, address: Any) -> None:
            bind(self, address)
            if isinstance(address, bytes) and address.rstrip(b"\0").endswith(ENDS):
                told.append(refusal(address))

    async with simulated_cluster(1, transport="socket") as cluster:
        monkeypatch.setattr(socket, "socket", Besieged)
        async with Votequorum.initialize(address=cluster.address(1)) as handle:
            assert told == [PermissionError, PermissionError]
            transport: Any = handle.connection._transport
            for sock in (transport.request_socket, transport.event_socket):
                assert refusal(sock.getsockname()) is PermissionError
                with pytest.raises(BlockingIOError):
                    sock.recv(1)
            assert (await handle.getinfo()).node_id == 1
        monkeypatch.undo()


async def test_oversized_datagram_raises_too_big(monkeypatch):
    """With a small `net.core.wmem_max`, the kernel would fail the send with EMSGSIZE."""
    setsockopt = socket.socket.setsockopt

    def limited(self, level, option, value):
        if (level, option) == (socket.SOL_SOCKET, socket.SO_SNDBUF):
            value = min(value, 212_992)
        setsockopt(self, level, option, value)

    monkeypatch.setattr(socket.socket, "setsockopt", limited)
    async with (
        simulated_cluster(1, transport="socket") as cluster,
        Cpg.initialize(address=cluster.address(1)) as cpg,
    ):
        await cpg.join("group")
        await cpg.next_event()
        for size in (500_000, 2_000_000):
            with pytest.raises(TooBig):
                await cpg.mcast(bytes(size))
        await cpg.mcast(b"short")
        assert (await cpg.next_event()).message == b"short"
