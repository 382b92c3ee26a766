"""Each step of an attack has its effect on the server's end of the connection."""

import contextlib
import select
import socket
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from harness.waiting import DEADLINE
from votequorum_ipc._addresses import locate
from votequorum_ipc.daemon.handshake import accepted, receive_request
from votequorum_ipc.daemon.server import TRANSPORTS
from votequorum_ipc.fuzzing import attacker as attacker_module
from votequorum_ipc.fuzzing._hostile_client import connections
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.strategies.cases import (
    Bell,
    Close,
    Connect,
    Handshake,
    Pause,
    Poke,
    PokeData,
    Post,
    Send,
    Truncate,
)
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CONNECTION_RESPONSE, CONTROL_BLOCK, RING_HEADER


@pytest.fixture
def listener(unused_address):
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(locate("quorum", unused_address)[0])
        listener.listen()
        listener.settimeout(DEADLINE)
        yield listener


@pytest.fixture
def attacker(unused_address, monkeypatch):
    monkeypatch.setattr(connections, "HANDSHAKE_TIMEOUT", DEADLINE)
    with contextlib.closing(Attacker(unused_address)) as attacker:
        yield attacker


@pytest.fixture
def after(listener, attacker):
    """A function that performs steps against a server that does nothing but complete the handshake."""
    with contextlib.ExitStack() as stack:

        async def serve(steps, transport, max_msg_size):
            async with trio.open_nursery() as nursery:
                steps = (Connect(0, "quorum", max_msg_size), *steps)
                nursery.start_soon(trio.to_thread.run_sync, attacker.perform, steps)
                await trio.lowlevel.wait_readable(listener)
                sock = stack.enter_context(listener.accept()[0])
                sock.setblocking(False)
                client, size = await receive_request(sock)
                channels = TRANSPORTS[transport](sock, "quorum", client, size)
                stack.callback(channels.close)
                response = accepted(channels)
                sock.sendall(response)
            return SimpleNamespace(socket=sock, **CONNECTION_RESPONSE.decode(response)._asdict())

        yield lambda *steps, transport="shm", max_msg_size=8192: trio.run(
            serve, steps, transport, max_msg_size
        )


def word(path, offset):
    return int.from_bytes(Path(path).read_bytes()[offset : offset + 4], sys.byteorder)


def header_field(ring, name):
    return word(f"{ring}-header", offset_of(RING_HEADER, name))


def test_connect_requests_its_size(after):
    assert after(max_msg_size=20_000).max_msg_size == 20_000


def test_send_uses_its_counts(after):
    server = after(Send(0, b"data", posts=2, bells=3, chunk_size=77))
    assert Path(f"{server.request}-data").read_bytes()[8:12] == b"data"
    assert word(f"{server.request}-data", 0) == 77
    assert header_field(server.request, "posted_sem") == 2
    assert len(server.socket.recv(100)) == 3


def test_bell_sends_bytes(after):
    assert len(after(Bell(0, 5)).socket.recv(100)) == 5


def test_post_raises_semaphore(after):
    assert header_field(after(Post(0, "event", 5)).event, "posted_sem") == 5


def test_poke_changes_header(after):
    assert header_field(after(Poke(0, "response", "read_pt", 77)).response, "read_pt") == 77


def test_poke_changes_data(after):
    assert word(f"{after(PokeData(0, 'event', 3, 77)).event}-data", 12) == 77


@pytest.mark.parametrize("part", ["header", "data"])
def test_truncate_resizes_file(after, part):
    assert Path(f"{after(Truncate(0, 'event', part, 1)).event}-{part}").stat().st_size == 1


@pytest.mark.parametrize(
    "step", [Send(0, b"data", posts=5), Post(0, "request", 5), Poke(0, "request", "sent", 5)], ids=repr
)
def test_step_changes_control_block(after, step):
    assert word(after(step, transport="socket").request, offset_of(CONTROL_BLOCK, "request.sent")) == 5


def test_pause_sleeps(attacker, monkeypatch):
    sleeps = []
    monkeypatch.setattr(attacker_module.time, "sleep", sleeps.append)
    attacker.perform([Pause(5)])
    assert sleeps == [5]


def test_close_disconnects(after):
    assert after(Close(0)).socket.recv(1) == b""


@pytest.mark.parametrize("stay", [False, True])
def test_handshake_sends_its_data(listener, attacker, stay):
    attacker.perform([Handshake("quorum", b"data", stay)])
    with listener.accept()[0] as sock:
        assert sock.recv(100) == b"data"
        assert select.select([sock], [], [], 0)[0] == ([] if stay else [sock])
