"""Checks the daemon behavior that the specification describes but the recorded frames don't show."""

from __future__ import annotations

import contextlib
import ctypes
import mmap
import select
import socket
import struct
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

import pytest

from harness.config import Config, Device, Node
from harness.cref import CS_OK, CMap, CQuorum, CVotequorum
from harness.cref.votequorum import knows_extra_info
from harness.daemon import Daemon
from harness.host import abstract_address
from harness.waiting import eventually
from tests.conftest import StartCluster, StartDaemon
from tests.daemon.hostile import GETINFO
from votequorum_ipc.errors import CsErrorCode
from votequorum_ipc.ring.buffer import Ring
from votequorum_ipc.wire import reply_error
from votequorum_ipc.wire import votequorum as wire
from votequorum_ipc.wire.parts import offset_of
from votequorum_ipc.wire.setup import (
    CHUNK_HEADER,
    CONNECTION_REQUEST,
    CONNECTION_RESPONSE,
    CONTROL_BLOCK,
    RING_HEADER,
    SEM_T_SIZE,
)

ID, SIZE = struct.Struct("=i"), struct.Struct("=8xi")
EXTRA_INFO_IDS = (wire.QDEVICE_SET_EXTRA_INFO.id, wire.QDEVICE_GET_EXTRA_INFO.id)
DEVICE_VOTES = 256
DISCONNECT = -3


def handshake(daemon: Daemon, request: bytes, service: str = "votequorum") -> tuple[socket.socket, Any]:
    """Return a setup socket and the decoded response.

    The response is None if the server closed the socket.
    """
    connection = daemon.connect(service, timeout=10)
    connection.sendall(request)
    size = CONNECTION_RESPONSE.fixed_size or 0
    answer = connection.recv(size, socket.MSG_WAITALL)
    return connection, CONNECTION_RESPONSE.decode(answer) if answer else None


class RawConnection:
    """A shared-memory connection on which the test performs every step explicitly."""

    def __init__(self, daemon: Daemon, service: str = "votequorum") -> None:
        request = CONNECTION_REQUEST.encode(max_msg_size=8192)
        self.socket, self.setup = handshake(daemon, request, service)
        stems = (self.setup.request, self.setup.response, self.setup.event)
        self.request, self.response, self.event = (Ring.open(s, self.setup.max_msg_size) for s in stems)

    def send(self, message: bytes, *, notification_byte: bool = True) -> None:
        assert self.request.write(message)
        if notification_byte:
            self.send_notification_byte()

    def send_notification_byte(self) -> None:
        self.socket.send(b"!")

    def answer(self) -> bytes:
        return eventually(self.response.read, otherwise="a response arrives") or b""

    def answer_or_end(self) -> bytes | None:
        """Return the response, or None if the daemon closes the connection instead."""
        answer: bytes | None = None

        def settled() -> bool:
            nonlocal answer
            answer = self.response.read()
            return answer is not None or self.ended()

        eventually(settled, otherwise="a response arrives or the connection closes")
        return answer

    def ended(self) -> bool:
        """Whether the daemon has closed the setup socket."""
        poll = select.poll()
        poll.register(self.socket, select.POLLRDHUP)
        return bool(poll.poll(0))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.socket.close()
        for ring in (self.request, self.response, self.event):
            ring.close()


@contextlib.contextmanager
def opened(daemon: Daemon) -> Iterator[tuple[CVotequorum, Path]]:
    """A C client, and the directory of its connection."""
    with daemon.namespace():
        client = CVotequorum()
    with client:
        (directory,) = daemon.connections()
        yield client, directory


# --- handshake ---


@pytest.mark.parametrize("asked", [0, 1, 4096, 8192, 12328, 100_000])
def test_requested_max_msg_size_is_granted(shm_daemon: Daemon, asked: int) -> None:
    connection, response = handshake(shm_daemon, CONNECTION_REQUEST.encode(max_msg_size=asked))
    with connection:
        assert (response.error, response.max_msg_size) == (0, asked)
        margin, page = int(CHUNK_HEADER.sizeof()) + 4 + 1, mmap.PAGESIZE
        expected = -(-(asked + margin) // page) * page
        assert Path(f"{response.request}-data").stat().st_size == expected


def test_handshake_size_field_is_ignored(shm_daemon: Daemon) -> None:
    request = bytearray(CONNECTION_REQUEST.encode(max_msg_size=8192))
    struct.pack_into("=i", request, SIZE.size - 4, 99)
    connection, response = handshake(shm_daemon, bytes(request))
    with connection:
        assert response.error == 0


def test_wrong_handshake_id_closes_socket(shm_daemon: Daemon) -> None:
    request = bytearray(CONNECTION_REQUEST.encode(max_msg_size=8192))
    ID.pack_into(request, 0, 0)
    connection, response = handshake(shm_daemon, bytes(request))
    with connection:
        assert response is None


def test_shm_directory_is_not_world_readable(shm_daemon: Daemon) -> None:
    """The directory is named after the daemon's pid. Its mode is 0770, and its files have 0600."""
    with opened(shm_daemon) as (_, directory):
        assert directory.name.startswith(f"qb-{shm_daemon.pid}-")
        assert directory.stat().st_mode & 0o7777 == 0o770
        assert {path.stat().st_mode & 0o7777 for path in directory.iterdir()} == {0o600}


# --- rings and notification bytes ---


def test_libqb_client_truncates_some_shm_files(shm_daemon: Daemon) -> None:
    """Only the request ring's header, which holds the flow control word, keeps its size."""
    whole = int(RING_HEADER.sizeof())
    with RawConnection(shm_daemon) as bare:
        paths = [Path(ring.paths[0]) for ring in (bare.request, bare.response, bare.event)]
        assert [path.stat().st_size for path in paths] == [whole, whole, whole]
    eventually(lambda: not shm_daemon.connections(), otherwise="the connection is closed")
    cut = -(-(offset_of(RING_HEADER, "posted_sem") + SEM_T_SIZE + 1) // 8) * 8
    with opened(shm_daemon) as (_, directory):
        sizes = {p.name.split("-")[1]: p.stat().st_size for p in directory.glob("*-header")}
        assert sizes == {"request": whole, "response": cut, "event": cut}


def test_socket_is_readable_for_events_but_not_responses(shm_daemon: Daemon) -> None:
    with RawConnection(shm_daemon) as bare:
        bare.socket.setblocking(False)
        bare.send(GETINFO)
        bare.answer()
        bare.send(wire.TRACKSTART.encode(context=1, track_flags=2))
        bare.answer()
        # The daemon only reads the next request after it has sent all messages for the previous one.
        bare.send(GETINFO)
        bare.answer()
        assert bare.event.queued() == 2
        assert len(bare.socket.recv(100)) == 2


def test_shm_request_must_be_announced_on_the_socket(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    with RawConnection(daemon) as bare, RawConnection(daemon) as other:
        bare.send(GETINFO, notification_byte=False)
        bare.send(GETINFO)
        bare.answer()
        bare.answer()
        other.send(GETINFO)
        # The daemon waits in poll for the byte; this is visible only because it has nothing else to do.
        eventually(lambda: not daemon.answers(), otherwise="the daemon stops responding")
        assert other.response.read() is None
        bare.send_notification_byte()
        assert reply_error(other.answer()) == CS_OK


def test_daemon_ignores_spurious_wakeup(shm_daemon: Daemon) -> None:
    """The client sends a notification byte without a request."""
    with RawConnection(shm_daemon) as bare:
        bare.send_notification_byte()
        bare.send(GETINFO)
        assert reply_error(bare.answer()) == CS_OK
        bare.send(GETINFO)
        assert reply_error(bare.answer()) == CS_OK


def test_pipelined_responses_keep_order(shm_daemon: Daemon) -> None:
    with RawConnection(shm_daemon) as bare:
        for nodeid in (0, 99, 1, 99):
            bare.send(wire.GETINFO.encode(nodeid=nodeid))
        errors = [reply_error(bare.answer()) for _ in range(4)]
        assert errors == [CS_OK, CsErrorCode.NOT_EXIST, CS_OK, CsErrorCode.NOT_EXIST]


# --- headers ---


def with_id(number: int) -> bytes:
    message = bytearray(GETINFO)
    ID.pack_into(message, 0, number)
    return bytes(message)


def with_size(size: int) -> bytes:
    message = bytearray(GETINFO)
    struct.pack_into("=i", message, SIZE.size - 4, size)
    return bytes(message)


@pytest.mark.parametrize("number", [10, 11, 99, -5, 1 << 30])
def test_unknown_request_id_is_rejected(shm_daemon: Daemon, number: int) -> None:
    """The response is only a header, with CS_ERR_INVALID_PARAM."""
    if number in EXTRA_INFO_IDS and knows_extra_info():
        pytest.skip("the test needs a corosync without qdevice extra info (3.1.10 or older)")
    with RawConnection(shm_daemon) as bare:
        bare.send(with_id(number))
        answer = bare.answer()
        assert (len(answer), ID.unpack_from(answer)[0]) == (24, 0)
        assert reply_error(answer) == CsErrorCode.INVALID_PARAM


def test_corosync_tolerates_understated_request_size(shm_daemon: Daemon) -> None:
    with RawConnection(shm_daemon) as bare:
        bare.send(with_size(1))
        assert reply_error(bare.answer()) == CS_OK


@pytest.mark.parametrize(("size", "answered"), [(1 << 21, CsErrorCode.OK), (-5, CsErrorCode.INVALID_PARAM)])
def test_wrong_request_size_gets_response_or_disconnect(
    shm_daemon: Daemon, size: int, answered: CsErrorCode
) -> None:
    """Older daemons respond. Since libqb 2.0.10, the daemon closes the connection."""
    with RawConnection(shm_daemon) as bare:
        bare.send(with_size(size))
        answer = bare.answer_or_end()
        assert answer is None or reply_error(answer) == answered


def test_disconnect_request_closes_connection(shm_daemon: Daemon) -> None:
    with RawConnection(shm_daemon) as bare:
        bare.send(with_id(DISCONNECT))
        with contextlib.suppress(ConnectionResetError):
            assert bare.socket.recv(1) == b""
        eventually(lambda: not Path(bare.request.paths[0]).exists(), otherwise="the ring files are removed")
        assert bare.request.ref_count == 0


def test_empty_message_blocks_shm_connection(shm_daemon: Daemon) -> None:
    with RawConnection(shm_daemon) as bare, RawConnection(shm_daemon) as other:
        bare.send(b"")
        bare.send(GETINFO)
        eventually(lambda: bare.request.queued() == 0, otherwise="the daemon tries to read both messages")
        other.send(GETINFO)
        other.answer()  # The daemon has only one thread, so it has finished with the first connection.
        assert bare.response.read() is None
        assert not bare.ended()


# --- sockets ---


def sent_counters(path: Path) -> tuple[int, int, int]:
    """Return a control file's counters for requests, responses and events."""
    block = CONTROL_BLOCK.parse(path.read_bytes())
    return block.request.sent, block.response.sent, block.event.sent


def test_unread_events_are_counted_in_control_file(socket_daemon: Daemon) -> None:
    with opened(socket_daemon) as (client, directory):
        path = directory / "qb-control-votequorum"
        assert client.trackstart() == CS_OK
        # The daemon increments a counter after sending.
        eventually(lambda: sent_counters(path) == (0, 0, 2))
        client.take()
        assert sent_counters(path) == (0, 0, 0)


def test_daemon_counts_requests_and_responses(socket_daemon: Daemon) -> None:
    """This client leaves the control file alone, so the counters show only the daemon's changes."""
    connection, setup = handshake(socket_daemon, CONNECTION_REQUEST.encode(max_msg_size=8192))
    with connection, socket_daemon.namespace(), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as requests:
        requests.bind(abstract_address(f"{setup.response}-response"))
        requests.connect(abstract_address(f"{setup.response}-request"))
        requests.send(GETINFO)
        eventually(lambda: sent_counters(Path(setup.request)) == (-1, 1, 0))


def test_datagram_sockets_use_abstract_names(
    start_daemon: StartDaemon,
) -> None:
    """The names are abstract even if filesystem sockets are forced."""
    daemon = start_daemon(Config(transport="socket", filesystem_sockets=True))
    request = CONNECTION_REQUEST.encode(max_msg_size=8192)
    with daemon.host.connect_address(str(daemon.socket_path("votequorum")), 10) as connection:
        connection.sendall(request)
        answer = connection.recv(CONNECTION_RESPONSE.fixed_size or 0, socket.MSG_WAITALL)
        base = CONNECTION_RESPONSE.decode(answer).response
        names = [line.split()[-1] for line in daemon.host.run(["cat", "/proc/net/unix"]).stdout.splitlines()]
        assert {name.rstrip("@") for name in names} >= {f"@{base}-request", f"@{base}-event-tx"}
        assert not Path(f"{base}-request").exists()


# --- flow control ---


def test_votequorum_responds_during_membership_sync(
    start_cluster: StartCluster,
) -> None:
    """While corosync synchronizes, quorum and cmap are at level 2, but votequorum stays at 0."""
    device = Device(votes=1, sync_timeout=25_000)
    whole = start_cluster(Config(nodes=(Node(1), Node(2)), device=device))
    with whole[1].namespace():
        votequorum, quorum, cmap = CVotequorum(), CQuorum(), CMap()
    with votequorum, quorum, cmap:
        assert votequorum.qdevice_register(b"device") == CS_OK
        assert votequorum.trackstart(flags=2) == CS_OK
        ring = votequorum.take()[0][2]
        assert votequorum.qdevice_poll(b"device", 1, ring) == CS_OK
        eventually(lambda: flags(votequorum) & DEVICE_VOTES, otherwise="the device votes")
        votequorum.take()
        whole.isolate(2)
        stopped = {"votequorum": 0, "quorum": 2, "cmap": 2}
        eventually(
            lambda: levels(whole[1]) == stopped,
            otherwise=lambda: f"the flow control levels are {stopped}; got {levels(whole[1])}",
        )
        assert votequorum.getinfo()[0] == CS_OK
        # Flow control starts before votequorum synchronizes.
        events = eventually(votequorum.take, otherwise="votequorum announces the new ring")
        assert [event[0] for event in events] == ["nodelist"]
        assert votequorum.qdevice_poll(b"device", 1, ring) == CsErrorCode.MESSAGE_ERROR
        assert votequorum.qdevice_poll(b"device", 1, events[0][2]) == CS_OK
        eventually(lambda: set(levels(whole[1]).values()) == {0}, otherwise="requests are accepted again")
        assert quorum.getquorate() == (CS_OK, 1)
        assert [event[0] for event in votequorum.take()] == ["quorum"]


def flags(client: CVotequorum) -> int:
    return int(client.getinfo()[1]["flags"])


def levels(daemon: Daemon) -> dict[str, int]:
    """The flow control level of each connection, by service."""
    headers = [path for directory in daemon.connections() for path in directory.glob("qb-request-*-header")]
    return {
        path.name.split("-")[2]: RING_HEADER.parse(path.read_bytes()).flow_control
        for path in headers
        if path.stat().st_size == RING_HEADER.sizeof()
    }


# --- the end ---


def test_client_cleans_up_after_dead_daemon(
    start_daemon: StartDaemon,
) -> None:
    """The client removes the connection's files, but not their directory."""
    daemon = start_daemon(Config())
    with opened(daemon) as (client, directory):
        daemon.kill()
        assert list(directory.iterdir())
        assert client.getinfo()[0] == CsErrorCode.LIBRARY
    assert directory.exists()
    assert list(directory.iterdir()) == []


# --- votequorum and quorum ---


def test_device_outlives_its_client(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(device=Device(votes=1)))
    with opened(daemon) as (client, _):
        assert client.qdevice_register(b"device") == CS_OK
    eventually(lambda: not daemon.connections(), otherwise="the connection is closed")
    with opened(daemon) as (client, _):
        assert client.getinfo()[1]["qdevice_name"] == b"device"
        assert client.qdevice_register(b"another") == CsErrorCode.EXIST
        assert client.qdevice_unregister(b"device") == CS_OK


def test_unconfigured_device_has_no_votes(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    with opened(daemon) as (client, _):
        assert client.qdevice_register(b"device") == CS_OK
        assert client.trackstart(flags=2) == CS_OK
        ring = client.take()[0][2]
        assert client.qdevice_poll(b"device", 1, ring) == CS_OK
        eventually(lambda: flags(client) & DEVICE_VOTES, otherwise="the device votes")
        info = client.getinfo()[1]
        assert (info["qdevice_votes"], info["total_votes"]) == (0, 1)


def test_setvotes_treats_node_0_as_the_device(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config(device=Device(votes=1)))
    with opened(daemon) as (client, _):
        assert client.qdevice_register(b"device") == CS_OK
        assert client.trackstart(flags=2) == CS_OK
        ring = client.take()[0][2]
        assert client.qdevice_poll(b"device", 1, ring) == CS_OK
        eventually(lambda: flags(client) & DEVICE_VOTES, otherwise="the device votes")
        assert client.setvotes(0, 2) == CS_OK
        eventually(lambda: client.getinfo()[1]["qdevice_votes"] == 2, otherwise="the device has two votes")
        assert client.getinfo()[1]["node_votes"] == 1


def test_getinfo_reports_quorum_modulo_256(start_daemon: StartDaemon) -> None:
    with opened(start_daemon(Config())) as (client, _):
        assert client.setvotes(1, 600) == CS_OK
        eventually(lambda: client.getinfo()[1]["total_votes"] == 600, otherwise="the votes are 600")
        # The node's votes change immediately, but its quorum only changes when the multicast is delivered.
        quorum = (600 // 2 + 1) % 256
        eventually(lambda: client.getinfo()[1]["quorum"] == quorum, otherwise=f"the quorum is {quorum}")


def test_setvotes_rejects_too_few_votes(start_daemon: StartDaemon) -> None:
    """The new votes must be enough for quorum."""
    daemon = start_daemon(Config(quorum={"expected_votes": 3}))
    with opened(daemon) as (client, _):
        assert client.setvotes(1, 1) == CsErrorCode.INVALID_PARAM
        assert client.setvotes(1, 2) == CS_OK


def test_setexpected_notifies_even_if_unchanged(start_daemon: StartDaemon) -> None:
    with opened(start_daemon(Config())) as (client, _):
        assert client.trackstart(context=7, flags=4) == CS_OK
        for _ in range(2):
            assert client.setexpected(1) == CS_OK
            assert eventually(client.take) == [("expectedvotes", 7, 1)]


def test_node_is_quorate_without_a_quorum_provider(start_daemon: StartDaemon) -> None:
    """Only the nodelist notification lists members."""
    daemon = start_daemon(Config(provider=None))
    with daemon.namespace(), CQuorum(model=0) as model0, CQuorum(model=1) as model1:
        assert (model0.quorum_type, model0.getquorate()) == (0, (CS_OK, 1))
        assert (model0.trackstart(), model1.trackstart()) == (CS_OK, CS_OK)
        assert model0.take() == [("quorum", 1, 0, ())]
        nodelist, quorum = model1.take()
        assert nodelist[0] == "nodelist"
        assert nodelist[2:] == ((1,), (), ())
        assert quorum == ("quorum", (0, 0), 1, ())


def test_cmap_keys_iterate_in_byte_order(start_daemon: StartDaemon) -> None:
    daemon = start_daemon(Config())
    with daemon.namespace(), CMap() as cmap:
        for key in ("b.x", "b.X", "b.1", "b.-", "b._", "b.x.y", "b.xa"):
            assert cmap.set(key, "1") == CS_OK
        error, found = cmap.items()
        assert error == CS_OK
        assert list(found) == sorted(found, key=str.encode)


@pytest.mark.skipif(sys.byteorder == "big", reason="the test assumes the little-endian layout of sem_t")
def test_libc_sem_post_is_unsafe_on_a_negative_count() -> None:
    """sem_post() on a count of -1 overflows into the next word, the flow control level."""
    sent_and_level = ctypes.create_string_buffer(struct.pack("=ii", -1, 0), SEM_T_SIZE)
    assert ctypes.CDLL(None).sem_post(sent_and_level) == 0
    assert struct.unpack_from("=ii", sent_and_level.raw) == (0, 1)
