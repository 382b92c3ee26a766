"""Tests with malicious clients that corrupt every field they can reach.

A malicious client may lose its response or its connection. But the server must keep serving other clients,
and must release all of the malicious client's resources.
"""

from __future__ import annotations

import fcntl
import gc
import os
import shutil
import socket
import struct
import termios
import tracemalloc
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
import trio
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from harness.waiting import DEADLINE, eventually_async
from tests.daemon.hostile import GETINFO, HostileClient, words
from votequorum_ipc import CsError, CsErrorCode, Votequorum
from votequorum_ipc._addresses import abstract
from votequorum_ipc.daemon import listener
from votequorum_ipc.ipc import Connection, connect
from votequorum_ipc.ring.buffer import Ring, chunk_words, ring_words
from votequorum_ipc.testing import SimulatedCluster, simulated_cluster
from votequorum_ipc.types import TransportName
from votequorum_ipc.wire import SERVICES, Kind, reply_error
from votequorum_ipc.wire import quorum as quorum_wire
from votequorum_ipc.wire import votequorum as wire
from votequorum_ipc.wire.setup import CONNECTION_REQUEST, DISCONNECT, UCRED

DISCONNECT_REQUEST = struct.pack("=i4xi4x", DISCONNECT, 16)
REFUSAL = struct.pack("=i4xi4xi4x", 0, 24, 7)
WORDS = ring_words(8192)


@pytest.fixture
async def good_client(cluster: SimulatedCluster) -> Votequorum:
    """A well-behaved client that is connected to the same node as the malicious client."""
    return await cluster.connect(1)


@pytest.fixture
async def hostile(cluster: SimulatedCluster) -> AsyncIterator[HostileClient]:
    hostile = await HostileClient.connect(cluster)
    yield hostile
    hostile.close()
    await trio.testing.wait_all_tasks_blocked(0.01)
    # If the client has added a file to its directory, the server leaves the directory behind, as libqb does.
    shutil.rmtree(hostile.directory, ignore_errors=True)


async def assert_served(vq: Votequorum) -> None:
    for _ in range(5):
        assert (await vq.getinfo()).node_id == 1


def announce(hostile: HostileClient, size: int, magic: int = 0xA1A1A1A1) -> None:
    """Write the header of a chunk with this length and magic at the start of the ring, by hand."""
    hostile.write(hostile.file("request", "data"), 0, words(size, magic))
    hostile.poke("request", "write_pt", words(8))
    hostile.poke("request", "posted_sem", words(1))


CORRUPTIONS: dict[str, Callable[[HostileClient], Any]] = {
    "write pointer beyond the ring": lambda hostile: hostile.send_request().poke(
        "request", "write_pt", words(ring_words(8192))
    ),
    "read pointer beyond the ring": lambda hostile: hostile.send_request().poke(
        "request", "read_pt", words(0xFFFFFFFF)
    ),
    "response ring's write pointer": lambda hostile: hostile.poke(
        "response", "write_pt", words(0x7FFFFFFF)
    ).send_request(),
    "response ring's read pointer": lambda hostile: hostile.poke(
        "response", "read_pt", words(0x80000000)
    ).send_request(),
    "a chunk that was never committed": lambda hostile: announce(hostile, 24, 0xA110CED0),
    "a chunk without a magic": lambda hostile: announce(hostile, 24, 0),
    "a chunk longer than a message": lambda hostile: announce(hostile, 8193),
    "a chunk longer than the ring": lambda hostile: announce(hostile, 0xFFFFFFFF),
    "a chunk longer than what is in use": lambda hostile: announce(hostile, 400),
    "a semaphore that counts missing chunks": lambda hostile: hostile.poke("request", "posted_sem", words(9)),
    "a semaphore with garbage": lambda hostile: hostile.poke("request", "posted_sem", b"\xfe\x7f" * 16),
    "a disconnect request": lambda hostile: hostile.send_request(struct.pack("=i4xi4x", -3, 16)),
    "the request header truncated": lambda hostile: os.truncate(hostile.file("request"), 0),
    "the request data truncated": lambda hostile: os.truncate(hostile.file("request", "data"), 100),
    "the response header truncated": lambda hostile: os.truncate(hostile.file("response"), 4096),
    "the response data truncated": lambda hostile: os.truncate(hostile.file("response", "data"), 0),
    "the event header truncated": lambda hostile: os.truncate(hostile.file("event"), 8192),
    "the event data truncated": lambda hostile: os.truncate(hostile.file("event", "data"), 0),
}
"""Kinds of corruption that make the server close the connection as soon as it is notified."""


@pytest.mark.parametrize("corruption", CORRUPTIONS)
async def test_client_that_corrupts_shm_is_disconnected(
    good_client: Votequorum, hostile: HostileClient, corruption: str
) -> None:
    """The server keeps serving other clients."""
    await assert_served(good_client)
    CORRUPTIONS[corruption](hostile)
    hostile.send_notification_bytes()
    await hostile.wait_closed()
    await assert_served(good_client)


HARMLESS_CHANGES: dict[str, Callable[[HostileClient], Any]] = {
    "another word size": lambda hostile: hostile.poke("request", "word_size", words(1)),
    "false waiters, and an impossible way to wake them": lambda hostile: hostile.poke(
        "response", "posted_sem", words(0, 1, 0x7FFFFFFF, 0x7FFFFFFF)
    ),
    "a response semaphore at its maximum": lambda hostile: hostile.poke(
        "response", "posted_sem", words(0x7FFFFFFF)
    ),
    "a response semaphore with garbage": lambda hostile: hostile.poke(
        "response", "posted_sem", b"\xfe\x7f" * 16
    ),
    "other paths": lambda hostile: hostile.poke("request", "data_path", b"/etc/passwd\0"),
    "changed flow control": lambda hostile: hostile.poke("request", "flow_control", words(1)),
    "a changed reference count": lambda hostile: hostile.poke("response", "ref_count", words(0xFFFFFFFF)),
    "notification bytes without requests": lambda hostile: hostile.send_notification_bytes(200),
    "extra files": lambda hostile: (hostile.directory / "mine").write_bytes(b""),
    "a file removed": lambda hostile: Path(hostile.file("event")).unlink(),
    "a file replaced": lambda hostile: Path(hostile.file("event")).rename(hostile.file("request")),
    "a longer file": lambda hostile: os.truncate(hostile.file("request", "data"), 1 << 20),
}
"""Changes that a client can make without breaking anything, not even its own connection."""


@pytest.mark.parametrize("change", HARMLESS_CHANGES)
async def test_server_tolerates_bad_ring_buffer_metadata(
    good_client: Votequorum, hostile: HostileClient, change: str
) -> None:
    """The client is still served after tampering that does not affect the messages themselves."""
    ring = Ring.open(hostile.response.request, 8192)
    responses = Ring.open(hostile.response.response, 8192)
    try:
        HARMLESS_CHANGES[change](hostile)
        for _ in range(3):
            assert ring.write(GETINFO)
            hostile.send_notification_bytes()
            await assert_served(good_client)
            assert wire.GETINFO_RESPONSE.decode(responses.read() or b"").nodeid == 1
    finally:
        ring.close()
        responses.close()


async def test_empty_shm_request_is_rejected(hostile: HostileClient) -> None:
    """corosync would never respond on this connection again."""
    responses = Ring.open(hostile.response.response, 8192)
    try:
        for request, error in ((b"", CsErrorCode.INVALID_PARAM), (GETINFO, CsErrorCode.OK)):
            hostile.send_request(request)
            assert reply_error(await eventually_async(responses.read) or b"") == error
    finally:
        responses.close()


async def test_burst_of_requests_is_fully_answered(hostile: HostileClient, good_client: Votequorum) -> None:
    """The client writes 60 requests to the ring buffer, but wakes the server only once."""
    ring = Ring.open(hostile.response.request, 8192)
    responses = Ring.open(hostile.response.response, 8192)
    try:
        for _ in range(60):
            assert ring.write(GETINFO)
        hostile.send_notification_bytes()
        await assert_served(good_client)
        with trio.fail_after(DEADLINE):
            answers = 0
            while answers < 60:
                await trio.lowlevel.checkpoint()
                answers += responses.read() is not None
        assert responses.read() is None
    finally:
        ring.close()
        responses.close()


async def test_server_retries_if_ring_buffer_is_full(hostile: HostileClient, good_client: Votequorum) -> None:
    """The server isn't notified when the response ring has space again, so it has to retry periodically."""
    ring = Ring.open(hostile.response.request, 8192)
    responses = Ring.open(hostile.response.response, 8192)
    capacity = (WORDS - 1) // chunk_words(wire.GETINFO_RESPONSE.fixed_size)
    try:
        for _ in range(capacity + 1):
            assert ring.write(GETINFO)
            hostile.send_notification_bytes()
        await eventually_async(lambda: ring.queued() == 0)
        await assert_served(good_client)
        assert len([*iter(responses.read, None)]) == capacity
        await eventually_async(responses.read)
    finally:
        ring.close()
        responses.close()


async def test_client_truncating_event_buffer_is_dropped(
    cluster: SimulatedCluster, good_client: Votequorum, hostile: HostileClient
) -> None:
    """Other clients still receive the event."""
    await good_client.trackstart()
    hostile.send_request(wire.TRACKSTART.encode(context=0, track_flags=2))
    await assert_served(good_client)
    os.truncate(hostile.file("event", "data"), 0)
    cluster.kill(3)
    await hostile.wait_closed()
    assert [type(await good_client.next_event()).__name__ for _ in range(4)][2:] == [
        "NodelistNotification",
        "QuorumNotification",
    ]


async def test_disconnect_during_request_is_cleaned_up(
    cluster: SimulatedCluster, good_client: Votequorum
) -> None:
    for _ in range(20):
        hostile = await HostileClient.connect(cluster)
        hostile.send_request(wire.TRACKSTART.encode(context=0, track_flags=2))
        hostile.close()
    cluster.kill(3)
    await assert_served(good_client)
    await trio.testing.wait_all_tasks_blocked(0.01)
    assert cluster.server.admission.connections == 1


# --- before the handshake is over ---


HANDSHAKES = {
    "nothing": b"",
    "half": CONNECTION_REQUEST.encode(max_msg_size=8192)[:12],
    "another id": b"\0" * 24,
    "another size": struct.pack("=i4xi4xI4x", -1, 25, 8192),
    "noise": b"\xff" * 24,
    "too much": CONNECTION_REQUEST.encode(max_msg_size=8192) + b"x" * 5000,
}


@pytest.mark.parametrize("opening", HANDSHAKES)
async def test_bad_handshake_drops_only_its_client(
    cluster: SimulatedCluster, good_client: Votequorum, opening: str
) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.connect(abstract(cluster.address(1)[1:].format(service="votequorum")))
        sock.send(HANDSHAKES[opening])
        await assert_served(good_client)
    await assert_served(good_client)
    await trio.testing.wait_all_tasks_blocked(0.01)
    assert cluster.server.admission.connections == 1


async def test_idle_handshakes_do_not_block_others(
    cluster: SimulatedCluster, good_client: Votequorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "MAX_HANDSHAKES", 8)
    address = abstract(cluster.address(1)[1:].format(service="votequorum"))
    silent = []
    for _ in range(16):
        silent.append(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
        silent[-1].connect(address)
        await assert_served(good_client)
    async with Votequorum.initialize(address=cluster.address(1)) as another:
        await assert_served(another)
    # The oldest handshakes were dropped to make space for newer ones.
    assert silent[0].recv(1) == b""
    for sock in silent:
        sock.close()


# --- the socket transport ---


@pytest.fixture
async def sockets() -> AsyncIterator[SimulatedCluster]:
    async with simulated_cluster(3, transport="socket") as cluster:
        yield cluster


def datagram(hostile: HostileClient, way: str = "response") -> socket.socket:
    """Create the client's end of a channel, the same way libqb does."""
    remote = {"response": "request", "event": "event-tx"}[way]
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    sock.bind(abstract(f"{hostile.response.response}-{way}"))
    sock.connect(abstract(f"{hostile.response.response}-{remote}"))
    return sock


def bound(name: bytes) -> socket.socket:
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    sock.bind(name)
    return sock


CONTROLS: dict[str, Callable[[str], Any]] = {
    "noise": lambda path: Path(path).write_bytes(b"\xff" * 24),
    "counts": lambda path: Path(path).write_bytes(words(0x7FFFFFFF, 0) * 3),
    "a longer file": lambda path: os.truncate(path, 4096),
    "no file": lambda path: Path(path).unlink(),
}


@pytest.mark.parametrize("corruption", CONTROLS)
async def test_server_tolerates_corrupt_libqb_control_file(
    sockets: SimulatedCluster, corruption: str
) -> None:
    good_client, hostile = await sockets.connect(1), await HostileClient.connect(sockets)
    with datagram(hostile) as sock:
        CONTROLS[corruption](hostile.response.request)
        sock.send(GETINFO)
        await assert_served(good_client)
        assert wire.GETINFO_RESPONSE.decode(sock.recv(9000)).nodeid == 1
    hostile.close()


async def test_truncated_control_file_drops_client(sockets: SimulatedCluster) -> None:
    good_client, hostile = await sockets.connect(1), await HostileClient.connect(sockets)
    with datagram(hostile) as sock:
        os.truncate(hostile.response.request, 0)
        sock.send(GETINFO)
        await hostile.wait_closed()
    await assert_served(good_client)
    hostile.close()


@pytest.mark.parametrize("size", [0, 8193, 100_000])
async def test_invalid_datagram_size_drops_client(sockets: SimulatedCluster, size: int) -> None:
    good_client, hostile = await sockets.connect(1), await HostileClient.connect(sockets)
    with datagram(hostile) as sock:
        sock.send(bytes(size))
        await hostile.wait_closed()
    await assert_served(good_client)
    hostile.close()


@pytest.mark.real_root
async def test_datagrams_from_another_user_are_dropped(
    sockets: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They must not delay the client's own requests."""
    # Make a batch smaller than the kernel's queue, so that datagrams from other users can fill several
    # batches.
    monkeypatch.setattr("votequorum_ipc.daemon.datagram.MAX_BATCH", 2)
    good_client, hostile = await sockets.connect(1), await HostileClient.connect(sockets)
    stranger = UCRED.build({"pid": os.getpid(), "uid": 65534, "gid": 65534})
    credentials = [(socket.SOL_SOCKET, socket.SCM_CREDENTIALS, stranger)]
    with datagram(hostile) as sock:
        for _ in range(5):
            for _ in range(5):
                sock.sendmsg([DISCONNECT_REQUEST], credentials)
            sock.send(GETINFO)
            await assert_served(good_client)
            assert wire.GETINFO_RESPONSE.decode(sock.recv(9000)).nodeid == 1
    hostile.close()


async def test_extra_bytes_on_setup_socket_are_ignored(sockets: SimulatedCluster) -> None:
    good_client, hostile = await sockets.connect(1), await HostileClient.connect(sockets)
    hostile.send_notification_bytes(200)
    await assert_served(good_client)
    with datagram(hostile) as sock:
        sock.send(GETINFO)
        await assert_served(good_client)
        assert sock.recv(9000)
    hostile.close()


async def test_client_without_event_socket_is_dropped(sockets: SimulatedCluster) -> None:
    """The client subscribes to events, but never creates its event socket."""
    good_client, hostile = await sockets.connect(1), await HostileClient.connect(sockets)
    with datagram(hostile) as sock:
        sock.send(wire.TRACKSTART.encode(context=0, track_flags=2))
        await hostile.wait_closed()
    await assert_served(good_client)
    hostile.close()


async def test_client_with_broken_event_socket_is_dropped(
    sockets: SimulatedCluster,
) -> None:
    """The client connects its event socket elsewhere while an event is unread.

    This leaves a pending error on the server's event socket, which the server never reads from.
    """
    good_client, hostile = await sockets.connect(1), await HostileClient.connect(sockets)
    elsewhere = abstract(f"{hostile.response.response}-elsewhere")
    with datagram(hostile) as sock, datagram(hostile, "event") as events, bound(elsewhere):
        sock.send(wire.TRACKSTART.encode(context=0, track_flags=2))
        await trio.lowlevel.wait_readable(events)
        events.connect(elsewhere)
        with trio.fail_after(DEADLINE):
            # The server waits; it does not spin on the error.
            await trio.testing.wait_all_tasks_blocked()
        await assert_served(good_client)
        sockets.partition({1}, {2, 3})
        await hostile.wait_closed()
    await assert_served(good_client)
    hostile.close()


# --- arbitrary input ---


def requests(service: str) -> st.SearchStrategy[bytes]:
    """Generate byte strings that loosely resemble the service's requests."""
    sizes = [layout.fixed_size or 40 for layout in SERVICES[service] if layout.kind is Kind.REQUEST]
    header = st.builds(
        struct.Struct("=i4xi4x").pack,
        st.one_of(st.integers(-1, 15), st.integers(-(2**31), 2**31 - 1)),
        st.one_of(st.sampled_from(sizes), st.integers(-(2**31), 2**31 - 1)),
    )

    def of_size(raw: bytes) -> st.SearchStrategy[bytes]:
        size = struct.unpack_from("=8xi", raw)[0]
        body = st.binary(max_size=64).map(lambda tail: tail.ljust(min(max(size - 16, 0), 8000), b"\0"))
        return body.map(lambda tail: raw + tail)

    return st.one_of(header.flatmap(of_size), st.binary(min_size=1, max_size=600))


@pytest.mark.extended
@pytest.mark.parametrize(
    ("service", "transport"),
    [("votequorum", "shm"), ("quorum", "socket"), ("cmap", "shm"), ("cfg", "socket")],
)
def test_fuzzed_requests_get_one_response_each(service: str, transport: TransportName) -> None:
    """Each request gets one response, unless it closes the connection or stops the node."""

    @settings(max_examples=15, deadline=None, suppress_health_check=list(HealthCheck))
    @given(sent=st.lists(requests(service), max_size=12))
    def holds(sent: list[bytes]) -> None:
        trio.run(_send_all, service, transport, sent)

    holds()


def has_node(cluster: SimulatedCluster) -> bool:
    return 1 in cluster.model.nodes


async def _send_all(service: str, transport: TransportName, sent: list[bytes]) -> None:
    async with simulated_cluster(3, transport=transport) as cluster:
        good_client = await cluster.connect(1)
        async with await connect(service, address=cluster.address(1)) as connection:
            try:
                for request in sent:
                    with trio.fail_after(DEADLINE):
                        answer = await connection.request(request)
                    assert struct.unpack_from("=8xi", answer)[0] == len(answer)
            except CsError:
                # If every request is complete, the connection only closes on a disconnect request or when the
                # node stops.
                assert any(request[:4] == struct.pack("=i", -3) for request in sent) or not has_node(cluster)
        if not has_node(cluster):
            assert service == "cfg", "a request to a service other than cfg stopped the node"
            cluster.up(1)
            good_client = await cluster.connect(1)
        cluster.partition({1}, {2, 3})
        cluster.heal()
        await assert_served(good_client)


@pytest.mark.extended
@settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck))
@given(
    header=st.lists(st.tuples(st.integers(0, 2062), st.integers(0, 0xFFFFFFFF)), max_size=6),
    fields=st.dictionaries(
        st.sampled_from(["write_pt", "read_pt", "word_size", "ref_count", "posted_sem", "flow_control"]),
        st.one_of(st.integers(0, 3100), st.integers(0, 0xFFFFFFFF)),
    ),
    data=st.binary(max_size=200),
    way=st.sampled_from(["request", "response", "event"]),
)
def test_corrupt_shm_does_not_affect_other_clients(
    header: list[tuple[int, int]], fields: dict[str, int], data: bytes, way: str
) -> None:
    trio.run(_corrupt_rings, header, fields, data, way)


async def _corrupt_rings(
    header: list[tuple[int, int]], fields: dict[str, int], data: bytes, way: str
) -> None:
    async with simulated_cluster(3) as cluster:
        good_client, hostile = await cluster.connect(1), await HostileClient.connect(cluster)
        hostile.send_request(wire.TRACKSTART.encode(context=0, track_flags=2))
        await assert_served(good_client)
        for at, value in header:
            hostile.write(hostile.file(way), at * 4, words(value))
        for field, value in fields.items():
            hostile.poke(way, field, words(value))
        hostile.write(hostile.file(way, "data"), 0, data)
        hostile.send_notification_bytes()
        await assert_served(good_client)
        cluster.kill(3)
        await assert_served(good_client)
        hostile.close()
        await assert_served(good_client)
        await trio.testing.wait_all_tasks_blocked()
        assert cluster.server.admission.connections == 1


@pytest.mark.parametrize("service", ["votequorum", "quorum"])
async def test_invalid_requests_do_not_grow_server_memory(cluster: SimulatedCluster, service: str) -> None:
    """A flag enum permanently caches each unknown value that it sees, at about 400 bytes per value."""
    rounds = 100

    async def send(connection: Connection, numbers: range) -> None:
        layout = {"votequorum": wire.TRACKSTART, "quorum": quorum_wire.TRACKSTART}[service]
        fields = {"context": 0} if service == "votequorum" else {}
        for number in numbers:
            flags = number << 3 | (1 << 30 if service == "quorum" else 0)
            await connection.request(layout.encode(track_flags=flags, **fields))

    async with await connect(service, address=cluster.address(1)) as connection:
        tracemalloc.start()
        try:
            await send(connection, range(rounds))
            gc.collect()
            before, _ = tracemalloc.get_traced_memory()
            await send(connection, range(rounds, 2 * rounds))
            gc.collect()
            after, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert (after - before) / rounds < 40


def unread(sock: socket.socket) -> int:
    """Return how much buffer space the unread bytes occupy. This is 0 once the peer has read everything."""
    return int(struct.unpack("i", fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)))[0])


async def test_server_tolerates_a_delayed_notification_byte(hostile: HostileClient) -> None:
    """The server handles both requests on the first notification byte, so the second byte arrives late."""
    ring = Ring.open(hostile.response.request, hostile.response.max_msg_size)
    assert ring.write(GETINFO)
    assert ring.write(GETINFO)
    ring.close()
    for _ in range(2):
        hostile.send_notification_bytes()
        await eventually_async(lambda: not unread(hostile.socket))
    answers = Ring.open(hostile.response.response, hostile.response.max_msg_size)
    assert answers.read()
    assert answers.read()
    assert answers.read() is None
    answers.close()
