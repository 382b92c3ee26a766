"""Each action of a script has its effect on the client's end of the connection."""

import contextlib
import math
import socket
import sys
from pathlib import Path

import pytest
import trio
import trio.testing

from harness.waiting import DEADLINE
from votequorum_ipc import CsError, Votequorum, ipc
from votequorum_ipc.daemon.handshake import accepted
from votequorum_ipc.fuzzing._hostile_client.raw_connection import SharedFiles
from votequorum_ipc.fuzzing._hostile_server.connection import ScriptedServer
from votequorum_ipc.fuzzing._hostile_server.session import Session
from votequorum_ipc.fuzzing.attacker import Attacker
from votequorum_ipc.fuzzing.server import running_server
from votequorum_ipc.strategies import cases
from votequorum_ipc.strategies.cases import (
    Act,
    Connect,
    ControlLie,
    Damage,
    Fault,
    RingLie,
    Say,
    Send,
    SendEvent,
    ServerScript,
)
from votequorum_ipc.wire import quorum, votequorum
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import CONNECTION_REQUEST, CONNECTION_RESPONSE, CONTROL_BLOCK, RING_HEADER

REQUEST = quorum.GETQUORATE.encode()
RESPONSE = quorum.GETQUORATE_RESPONSE.encode(error=1, quorate=0)


@contextlib.asynccontextmanager
async def served(script, service="quorum"):
    """Yield the client's socket and the server's session."""
    ours, theirs = socket.socketpair()
    # As on a listener. Otherwise, the server gives its files to a uid that a user namespace may lack.
    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
    session = Session(script)
    with ours:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ScriptedServer(script, service, theirs, session=session).serve)
            yield ours, session
            nursery.cancel_scope.cancel()


@contextlib.asynccontextmanager
async def connected(script):
    """Yield the client's connection and the server's session."""
    async with served(script) as (sock, session), ipc.connect("quorum", address=sock) as connection:
        yield connection, session


async def call(connection):
    with contextlib.suppress(CsError), trio.move_on_after(1):
        await connection.request(REQUEST)


async def messages_after(*actions):
    """Return what the server has sent after one request for each action."""
    async with connected(ServerScript(actions=actions)) as (connection, session):
        for _ in actions:
            await call(connection)
    return [message.data for message in session.sent]


def shared_word(session, way, part, offset):
    response = CONNECTION_RESPONSE.decode(accepted(session.senders[0]._transport))
    content = Path(SharedFiles(response)._path(way, part)).read_bytes()
    return int.from_bytes(content[offset : offset + 4], sys.byteorder)


async def handshake(sock):
    sock.sendall(CONNECTION_REQUEST.encode(max_msg_size=8192))
    await trio.testing.wait_all_tasks_blocked()
    return sock.recv(65536)


@pytest.mark.parametrize(
    ("actions", "expected"),
    [
        ([Act.ANSWER], [RESPONSE]),
        ([Act.NEVER], []),
        ([Act.TWICE], [RESPONSE, RESPONSE]),
        ([Act.LATE], []),
        ([Act.CLOSE, Act.ANSWER], []),
        ([Act.ANSWER_AND_CLOSE, Act.ANSWER], [RESPONSE]),
        ([Act.ANSWER_LAST, Act.ANSWER], [RESPONSE]),
        ([Say(b"anything")], [b"anything"]),
        ([SendEvent(b"anything")], [b"anything", RESPONSE]),
    ],
)
async def test_action_selects_messages(autojump_clock, actions, expected):
    assert await messages_after(*actions) == expected


def test_late_response_follows_next_request():
    with (
        running_server(ServerScript(actions=(Act.LATE,)), idle_timeout=math.inf) as server,
        contextlib.closing(Attacker(server.address, step_timeout=DEADLINE)) as client,
    ):
        client.perform([Connect(0, "quorum"), Send(0, REQUEST), Send(0, REQUEST)])
    assert [message.data for message in server.session.sent] == [RESPONSE, RESPONSE]


async def test_flow_control_is_set():
    async with connected(ServerScript(actions=(Act.FLOW_CONTROL,))) as (connection, session):
        await connection.request(REQUEST)
        assert shared_word(session, "request", "header", offset_of(RING_HEADER, "flow_control")) == 2


async def test_swap_sends_other_response(autojump_clock):
    [response] = await messages_after(Act.SWAP)
    assert len(response) != len(RESPONSE)


async def test_flood_sends_hundreds_of_events(autojump_clock):
    assert len(await messages_after(Act.FLOOD)) > 200


async def test_healthy_flood_has_client_context():
    """The first flood comes before the client has sent its context."""
    script = ServerScript(healthy=True, actions=(Act.FLOOD, Act.FLOOD))
    async with served(script, "votequorum") as (sock, session), Votequorum.initialize(address=sock) as client:
        await client.getinfo()
        await client.trackstart(context=7)
    flood = [event for event in session.sent if event.layout is votequorum.EXPECTEDVOTES_NOTIFICATION]
    assert len(flood) > 200
    assert {event.fields()["context"] for event in flood} == {7}


async def test_fault_delays_response(autojump_clock):
    script = ServerScript(faults=(Fault("quorum", "getquorate response", 5.0),))
    async with connected(script) as (connection, _):
        with trio.move_on_after(4) as scope:
            await connection.request(REQUEST)
    assert scope.cancelled_caught


@pytest.mark.parametrize(
    ("transport", "lie", "part", "offset"),
    [
        ("shm", RingLie("header", "flow_control", 77), "header", offset_of(RING_HEADER, "flow_control")),
        ("shm", RingLie("data", 3, 77), "data", 12),
        (
            "socket",
            ControlLie("event", "flow_control", 77),
            "",
            offset_of(CONTROL_BLOCK, "event.flow_control"),
        ),
    ],
)
async def test_damage_overwrites_word(autojump_clock, transport, lie, part, offset):
    async with connected(ServerScript(transport, actions=(Damage("event", lie),))) as (connection, session):
        await call(connection)
        assert shared_word(session, "event", part, offset) == 77


async def test_handshake_is_replaced():
    async with served(ServerScript(response=b"anything")) as (sock, _):
        assert await handshake(sock) == b"anything"


async def test_handshake_is_cut():
    async with served(ServerScript(cut=7)) as (sock, _):
        assert len(await handshake(sock)) == 7
        assert sock.recv(1) == b""


async def test_handshake_is_refused():
    async with served(ServerScript(faults=(Fault("quorum", "connection response", {"error": -13}),))) as (
        sock,
        _,
    ):
        assert CONNECTION_RESPONSE.decode(await handshake(sock)).error == -13


PATHS = {
    "GOOD": lambda path: path.stat().st_size == RING_HEADER.sizeof(),
    "MISSING": lambda path: path.parent.is_dir() and not path.exists(),
    "OUTSIDE": lambda path: not path.is_relative_to("/dev/shm"),
    "DIRECTORY": Path.is_dir,
    "LINK": Path.is_symlink,
    "PIPE": Path.is_fifo,
    "SHORT": lambda path: path.stat().st_size < RING_HEADER.sizeof(),
    "LONG": lambda path: path.stat().st_size > RING_HEADER.sizeof(),
}


@pytest.mark.parametrize("kind", cases.Path)
async def test_path_refers_to_its_kind(kind):
    async with served(ServerScript(paths=(cases.Path.GOOD, cases.Path.GOOD, kind))) as (sock, _):
        response = CONNECTION_RESPONSE.decode(await handshake(sock))
        assert PATHS[kind.name](Path(f"{response.event}-header"))
