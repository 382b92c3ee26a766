"""What each transport accepts from a server, and the limits that it keeps."""

import os
import socket
import struct
from pathlib import Path
from unittest import mock

import pytest
import trio
import trio.testing

from harness.waiting import DEADLINE
from tests.ipc.manual_server import MAX_MSG_SIZE, SERVERS
from tests.support import open_resources
from votequorum_ipc import Library, MessageError, QueueFull, TryAgain
from votequorum_ipc.ipc import exchange
from votequorum_ipc.ipc.transport import FLOW_CONTROL_PAUSED
from votequorum_ipc.ring.memory import GuardedMemory, MappedMemory

only_shm = pytest.mark.parametrize("transport", ["shm"])
only_socket = pytest.mark.parametrize("transport", ["socket"])


@pytest.fixture
async def connection(manual_server):
    async with await manual_server.connect() as connection:
        yield connection


# --- trust ---


@pytest.mark.parametrize(("uid", "memory"), [(0, MappedMemory), (1, GuardedMemory)])
async def test_only_memory_of_root_is_mapped(manual_server, fake_sender, monkeypatch, uid, memory):
    """Any other server, even one with our own uid, could crash us by truncating a mapped file."""
    monkeypatch.setattr(os, "geteuid", lambda: 1)
    fake_sender(uid=uid, gid=1 - uid)
    async with await manual_server.connect() as connection:
        assert {type(file) for file in connection._transport.files} == {memory}


@only_shm
@pytest.mark.parametrize("ring", ["request", "response", "event"])
async def test_rings_must_share_one_directory(manual_server, ring):
    """Otherwise, we would read another connection's ring, and remove it along with our own."""
    with SERVERS["shm"]() as other, pytest.raises(MessageError, match="rings to be in the same directory"):
        await manual_server.connect(**{ring: other.fields[ring]})


@only_socket
@pytest.mark.parametrize("field", ["request", "response"])
async def test_socket_names_must_be_under_shm(manual_server, tmp_path, field):
    with pytest.raises(MessageError, match=f"connection response.{field}: .* is not under /dev/shm"):
        await manual_server.connect(**{field: str(tmp_path / "name")})


@only_socket
async def test_missing_server_socket_is_reported(manual_server, fake_sender):
    fake_sender(uid=1)  # the garbage collector would release a mapping
    manual_server.event_socket.close()
    before = open_resources()
    with pytest.raises(Library, match=r"cannot connect to .*-event-tx"):
        await manual_server.connect()
    assert open_resources().descriptors == before.descriptors - 1  # the setup socket


@only_shm
async def test_failed_connect_releases_earlier_rings(manual_server):
    with pytest.raises(Library, match="missing-header"):
        await manual_server.connect(event=f"{manual_server.directory}/missing")
    assert [ring.ref_count for ring in manual_server.rings.values()] == [1, 1, 1]


async def test_truncation_of_any_file_is_noticed(manual_server, fake_sender):
    fake_sender(uid=1)
    async with await manual_server.connect() as connection:
        for path in Path(manual_server.directory).iterdir():
            content = path.read_bytes()
            path.write_bytes(b"")
            with pytest.raises(MessageError, match="truncated"):
                connection._transport.check_lengths()
            path.write_bytes(content)


@only_shm
async def test_third_user_of_ring_is_rejected(manual_server, connection):
    manual_server.rings["request"].ref_count = 3
    with pytest.raises(Library, match="closed the connection"):
        await connection.send(b"request")


# --- sizes ---


async def test_request_may_have_maximum_size(manual_server, connection):
    await connection.send(bytes(MAX_MSG_SIZE))
    assert manual_server.take_requests() == [bytes(MAX_MSG_SIZE)]


async def test_event_above_maximum_size_is_rejected(manual_server, connection):
    manual_server.notify(bytes(MAX_MSG_SIZE))
    assert connection.next_event_nowait() == bytes(MAX_MSG_SIZE)
    manual_server.notify(bytes(MAX_MSG_SIZE + 1))
    with pytest.raises(MessageError, match=f"exceeds the limit of {MAX_MSG_SIZE} bytes"):
        connection.next_event_nowait()


@only_socket
async def test_request_must_fit_socket_buffer(manual_server, monkeypatch):
    """The limit is exactly the kernel's. The buffer keeps its size, as with a small `net.core.wmem_max`."""
    monkeypatch.setattr(socket.socket, "setsockopt", lambda *_: None)
    async with await manual_server.connect(max_msg_size=16 << 20) as connection:
        sock = connection._transport.request_socket
        largest = sock.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) - 32
        with pytest.raises(OSError, match="too long"):
            sock.send(bytes(largest + 1))
        assert connection._max_request_size == largest


# --- requests in flight ---


def requests_in_flight(server, connection, response_size):
    """Offer many requests to a server that never responds, and return how many it receives."""
    for _ in range(200):
        connection.post(b"request", response_size=response_size)
    count = 0
    while requests := server.take_requests():
        count += len(requests)
        connection.queued_events()  # sends the next requests
    return count


async def test_128_requests_may_be_in_flight(manual_server, monkeypatch):
    """The responses take up no space here, so that only their number counts."""
    async with await manual_server.connect() as connection:
        monkeypatch.setattr(connection._transport, "cost", lambda _: 1)
        assert requests_in_flight(manual_server, connection, response_size=1) == 128


@only_shm
@pytest.mark.parametrize("excess", [0, 1])
async def test_responses_must_fit_ring(manual_server, connection, excess):
    """The writer leaves two words free, and each response has a header of two words."""
    words = manual_server.rings["response"].words
    sizes = [MAX_MSG_SIZE] * ((words * 4 - 1024) // (MAX_MSG_SIZE + 8))
    last = (words - 2) * 4 - len(sizes) * (MAX_MSG_SIZE + 8) - 8 + excess
    count = 0
    for size in [*sizes, last]:
        connection.post(b"request", response_size=size)
        count += len(manual_server.take_requests())
    assert count == len(sizes) + 1 - excess


@only_socket
@pytest.mark.parametrize("response_size", [4096, None, 1 << 30])
async def test_responses_must_fit_half_of_socket_buffer(manual_server, connection, response_size):
    """A response can't exceed the maximum message size, whatever the caller expects."""
    buffer_size = manual_server.request_socket.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
    cost = min(response_size or MAX_MSG_SIZE, MAX_MSG_SIZE) + 1024
    assert requests_in_flight(manual_server, connection, response_size) == min(buffer_size // 2 // cost, 128)


@only_socket
async def test_closed_server_socket_raises_library(manual_server, connection):
    manual_server.request_socket.close()
    with pytest.raises(Library, match="the daemon closed the connection"):
        await connection.send(b"request")


@only_socket
@pytest.mark.parametrize("method", ["sendmsg", "send"])
async def test_alarm_is_not_taken_for_socket_error(manual_server, monkeypatch, method):
    """A signal handler may raise `TimeoutError`, which is an `OSError`."""
    original = getattr(socket.socket, method)

    def interrupt_datagram(sock, *args):
        if sock.type == socket.SOCK_DGRAM:
            raise TimeoutError
        return original(sock, *args)

    async def connect_and_send():
        async with await manual_server.connect() as connection:
            await connection.send(b"request")

    monkeypatch.setattr(socket.socket, method, interrupt_datagram)
    with pytest.raises(TimeoutError):
        await connect_and_send()


async def test_one_way_message_may_be_refused_while_paused(manual_server, connection):
    on_refusal = mock.Mock()
    connection._observe_refusals(on_refusal)
    assert not connection._is_paused()
    manual_server.set_flow_control(FLOW_CONTROL_PAUSED)
    assert connection._is_paused()
    with pytest.raises(TryAgain):
        await connection.send(b"refused", refuse_if_paused=True)
    on_refusal.assert_called_once_with()
    await connection.send(b"sent")
    assert manual_server.take_requests() == [b"sent"]


@only_shm
@pytest.mark.parametrize("follow_up", [None, bytes(MAX_MSG_SIZE + 1)], ids=["none", "oversized"])
async def test_pair_may_end_after_first_request(manual_server, connection, follow_up):
    """Until then, no other request is sent, because it would come between the two."""

    async def call():
        assert await connection.request_pair(b"first", lambda _: follow_up, response_size=8) == [b"response"]

    with trio.fail_after(DEADLINE):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(call)
            await trio.testing.wait_all_tasks_blocked()
            assert manual_server.take_requests() == [b"first"]
            connection.post(b"other", response_size=8)
            assert manual_server.take_requests() == []
            manual_server.respond(b"response")
    connection.queued_events()
    assert manual_server.take_requests() == [b"other"]


@only_shm
async def test_cancelled_pair_is_undone(manual_server, connection):
    async def call():
        await connection.request_pair(
            b"first", lambda _: b"second", undo=lambda response: b"undo " + response
        )

    async with trio.open_nursery() as nursery:
        nursery.start_soon(call)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert manual_server.take_requests() == [b"first"]
    manual_server.respond(b"response")
    connection.queued_events()
    assert manual_server.take_requests() == [b"undo response"]


# --- notification bytes ---


@only_shm
async def test_one_byte_is_read_for_each_event(manual_server, connection):
    manual_server.notify(b"event")
    manual_server.socket.send(b"surplus")
    assert connection.queued_events() == 1
    assert manual_server.client_socket.recv(100) == b"surplus"


@only_shm
async def test_late_byte_is_still_expected(manual_server, connection):
    manual_server.rings["event"].write(b"event")
    assert connection.queued_events() == 1
    assert not connection._transport.is_idle()
    manual_server.socket.send(b"\0")
    connection.queued_events()
    assert connection._transport.is_idle()


@only_shm
async def test_unsent_byte_is_sent_later(manual_server, connection):
    """The server blocks until it has received the byte."""
    with mock.patch.object(socket.socket, "send", side_effect=BlockingIOError):
        connection.post(b"request")
    assert not connection._transport.is_idle()
    connection.queued_events()
    assert manual_server.socket.recv(100, socket.MSG_DONTWAIT) == b"\0"


@only_shm
@pytest.mark.parametrize("ring", ["response", "event"])
async def test_unread_message_is_not_idle(manual_server, connection, ring):
    """Otherwise, the fast path for a single call would overlook an event or a surplus response."""
    assert connection._transport.is_idle()
    manual_server.rings[ring].write(b"message")
    assert not connection._transport.is_idle()


@only_shm
@pytest.mark.parametrize(("unread", "has_read"), [(1, True), (2, False)])
async def test_buffer_being_freed_counts_as_read(connection, unread, has_read):
    with mock.patch("fcntl.ioctl", return_value=struct.pack("=i", unread)):
        assert connection._transport.server_has_read_requests() == has_read


@only_socket
async def test_only_setup_socket_reports_disconnect(connection):
    connection._transport.event_socket.shutdown(socket.SHUT_RD)
    assert not connection._lifetime._resources.consume_edges()


# --- unread events ---


@pytest.mark.parametrize("leaves_events", [False, True])
async def test_full_queue_stops_reading(manual_server, connection, monkeypatch, leaves_events):
    monkeypatch.setattr(exchange, "MAX_UNREAD_EVENT_BYTES", 1)
    if leaves_events:
        connection.leave_events()
    manual_server.notify(b"first")
    manual_server.notify(b"second")
    assert connection.queued_events() == 1
    assert connection.next_event_nowait() == b"first"
    if leaves_events:
        assert connection.next_event_nowait() == b"second"
    else:
        with pytest.raises(QueueFull):
            connection.next_event_nowait()


# --- the server's files ---


@only_shm
@pytest.mark.parametrize(
    ("has_hung_up", "is_visible", "remaining_files"), [(True, True, 6), (True, False, 0), (False, False, 6)]
)
async def test_files_of_living_server_are_kept(
    manual_server, fake_sender, has_hung_up, is_visible, remaining_files
):
    """A server in another pid namespace counts as dead once it has hung up."""
    fake_sender(pid=os.getpid() if is_visible else 0)
    async with await manual_server.connect():
        if has_hung_up:
            manual_server.socket.close()
    assert len(list(Path(manual_server.directory).glob("*"))) == remaining_files
