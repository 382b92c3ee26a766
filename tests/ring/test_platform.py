"""On an unsupported platform, the client and the server both fail immediately, without misleading advice."""

from __future__ import annotations

import struct
from types import SimpleNamespace

import pytest

from votequorum_ipc import NotSupported, Votequorum
from votequorum_ipc.ring import platform
from votequorum_ipc.ring.platform import check_platform
from votequorum_ipc.testing import simulated_cluster


def set_pointer_size(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    calcsize = struct.calcsize
    monkeypatch.setattr(struct, "calcsize", lambda format_: size if format_ == "P" else calcsize(format_))


@pytest.fixture
def in_32_bits(monkeypatch: pytest.MonkeyPatch) -> None:
    set_pointer_size(monkeypatch, 4)


async def test_32_bit_client_is_rejected(in_32_bits: None) -> None:
    """The check happens before connecting."""
    with pytest.raises(NotSupported, match=r"32-bit Python.*regardless of qb_ipc_type"):
        await Votequorum.initialize(address="@nobody-is-here")


async def test_32_bit_server_is_rejected(in_32_bits: None) -> None:
    """The check happens before listening."""
    for transport in ("shm", "socket"):
        with pytest.raises(NotSupported, match="32-bit Python"):
            async with simulated_cluster(1, transport=transport):
                pytest.fail("the server started on 32-bit Python")


def test_unknown_architecture_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    set_pointer_size(monkeypatch, 8)
    monkeypatch.setattr(platform, "MACHINE", "sparc64")
    with pytest.raises(NotSupported, match="architecture sparc64; supported: x86_64, aarch64"):
        check_platform()


def test_other_system_is_rejected(monkeypatch):
    monkeypatch.setattr(platform, "sys", SimpleNamespace(platform="freebsd14"))
    with pytest.raises(NotSupported, match="freebsd14: only Linux"):
        check_platform()
