"""Tests that responses are paired with the right requests, even if parts of the rings were overwritten."""

from __future__ import annotations

import json
import os
import random
import re
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from votequorum_ipc.cli.trace.report import TraceLines, TraceObjects, TraceSummary
from votequorum_ipc.errors import MessageError
from votequorum_ipc.ring.buffer import chunk_words
from votequorum_ipc.trace.connection import WatchedConnection
from votequorum_ipc.trace.messages import Client, Program, SeenCall, SeenEvent
from votequorum_ipc.trace.ring import WatchedRing, _parse_chunks
from votequorum_ipc.wire.setup import CHUNK_COMMITTED
from votequorum_ipc.wire.votequorum import (
    EXPECTEDVOTES_NOTIFICATION,
    GETINFO,
    GETINFO_RESPONSE,
    QDEVICE_REGISTER,
)

from .fake_connection import FakeConnection


@pytest.fixture
def fake() -> Iterator[FakeConnection]:
    with FakeConnection() as fake:
        yield fake


def watched(fake: FakeConnection, *, is_new: bool = True) -> WatchedConnection:
    client = Client(Program(1, "test"), "votequorum")
    paths = [path for ring in (fake.requests, fake.responses, fake.events) for path in ring.paths]
    return WatchedConnection(client, [os.open(path, os.O_RDONLY) for path in paths], is_new=is_new)


def pairs(seen) -> list[tuple[int, int]]:
    """Return the node ids in the request and the response of each call."""
    calls = [each for each in seen if isinstance(each, SeenCall)]
    return [(GETINFO.decode(c.request).nodeid, GETINFO_RESPONSE.decode(c.answer).nodeid) for c in calls]


def test_calls_are_paired_after_ring_buffer_wraps(fake):
    connection = watched(fake)
    for first in range(0, 3000, 10):
        for nodeid in range(first, first + 10):
            fake.call(nodeid)
        assert pairs(connection.poll(1)) == [(n, n) for n in range(first, first + 10)]


def test_stalled_call_is_reported_once(fake):
    connection = watched(fake)
    fake.request(7)
    assert not [*connection.poll(10)]
    [trouble] = connection.stalls(11)
    assert trouble.text == "no response to getinfo after 1.0 s"
    assert not [*connection.stalls(12)]
    fake.requests.read()
    fake.respond(7)
    [call] = connection.poll(13)
    assert (pairs([call]), call.seconds) == ([(7, 7)], 3)


@pytest.mark.parametrize("layout", [GETINFO_RESPONSE, GETINFO], ids=["response ring", "both rings"])
def test_calls_lost_to_buffer_overrun_are_reported(fake, layout):
    """The remaining calls are still paired with the right responses."""
    capacity = fake.requests.words // chunk_words(layout.fixed_size)
    count = capacity * 5 // 2
    connection = watched(fake)
    for nodeid in range(count):
        fake.call(nodeid)
    trouble, *calls = connection.poll(1)
    least = int(re.fullmatch(r".* is missing at least (\d+) calls?", trouble.text)[1])
    assert 0 < least <= count - len(calls)
    assert pairs(calls) == [(n, n) for n in range(count - len(calls), count)]
    fake.call(count)
    assert pairs(connection.poll(2)) == [(count, count)]


def test_calls_made_before_tracing_are_shown(fake):
    for nodeid in range(5):
        fake.call(nodeid)
    fake.events.write(EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3))
    connection = watched(fake, is_new=False)
    seen = [*connection.poll(1)]
    assert pairs(seen) == [(n, n) for n in range(5)]
    assert {each.at for each in seen} == {0}
    fake.call(5)
    [call] = connection.poll(2)
    assert (call.at, pairs([call])) == (2, [(5, 5)])


def test_tracing_can_start_during_a_call(fake):
    """If tracing starts during a call, earlier calls are not reported until that call is answered."""
    fake.call(1)
    fake.request(2)
    connection = watched(fake, is_new=False)
    assert not [*connection.poll(1)]
    fake.requests.read()
    fake.respond(2)
    assert pairs(connection.poll(2)) == [(1, 1), (2, 2)]


def test_old_response_is_not_paired_with_new_call(fake):
    """qdevice_register has left the request ring, but its response waits for the cluster."""
    fake.call(1)
    fake.requests.write(QDEVICE_REGISTER.encode(name="device"))
    fake.requests.read()
    assert not pairs(watched(fake, is_new=False).poll(1))


def test_client_that_stops_reading_events_is_reported(fake):
    """The report stops when the client makes progress."""
    connection = watched(fake)
    event = EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3)
    fake.events.write(event)
    fake.events.write(event)
    assert all(isinstance(each, SeenEvent) for each in connection.poll(1))
    assert not [*connection.stalls(1)]
    [trouble] = connection.stalls(2)
    assert trouble.text == "does not read its events: 2 unread"
    fake.events.read()
    assert not [*connection.stalls(3)]


def test_full_event_ring_buffer_is_reported(fake):
    """The report warns that corosync queues further events in memory."""
    connection = watched(fake)
    while fake.events.write(EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3)):
        pass
    [*connection.poll(1), *connection.stalls(1)]
    [trouble] = connection.stalls(2)
    assert "corosync queues further events in memory" in trouble.text


@pytest.mark.parametrize("size", [0, 2])
def test_truncated_ring_buffer_header_raises(fake, size):
    connection = watched(fake)
    fake.call()
    os.truncate(fake.requests.paths[0], size)
    with pytest.raises(MessageError, match="ring header"):
        [*connection.poll(1)]


GARBAGE = {
    "ones": b"\xff" * 6400,
    "chunk magic": b"\xa1" * 6400,
    **{f"seed {seed}": random.Random(seed).randbytes(6400) for seed in range(3)},
}


def overwrite(fake: FakeConnection, file: int, garbage: bytes) -> None:
    """Overwrite the start of the header (0) or data (1) file of each ring."""
    for ring in (fake.requests, fake.responses, fake.events):
        with Path(ring.paths[file]).open("r+b") as stream:
            stream.write(garbage)


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_ring_buffer_header_raises(fake, garbage):
    connection = watched(fake)
    fake.call()
    overwrite(fake, 0, garbage[:8])
    with pytest.raises(MessageError, match="ring header"):
        [*connection.poll(1)]


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_ring_buffer_data_is_skipped(fake, garbage):
    """The loss is reported, and the next call is traced."""
    connection = watched(fake)
    fake.call(1)
    overwrite(fake, 1, garbage)
    [trouble] = connection.poll(1)
    assert trouble.text == "the ring was overwritten, so the trace is missing at least 1 call"
    fake.call(2)
    assert pairs(connection.poll(2)) == [(2, 2)]


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_message_is_shown_as_unknown(fake, garbage, capsys):
    connection = watched(fake)
    fake.events.write(garbage[:64])
    [event] = connection.poll(1)
    for report in (TraceLines(), TraceObjects(), TraceSummary()):
        report.show(event)
        report.finish()
    line, as_json, _, summary = capsys.readouterr().out.splitlines()
    assert line.endswith("< votequorum.unknown message")
    assert json.loads(as_json)["fields"] is None
    assert summary.split() == ["1", "0", "test", "votequorum.unknown", "message"]


def test_crafted_ring_buffer_cannot_stall_the_tracer(fake, monkeypatch):
    """A client must not be able to slow down the scan with forged chunks."""
    invented = struct.pack("=II16x", 16, CHUNK_COMMITTED)
    Path(fake.events.paths[1]).write_bytes((bytes(4) + invented * 512)[:-4])
    parsed = []

    def messages(raw, start):
        found = _parse_chunks(raw, start)
        parsed.extend(found[0])
        return found

    monkeypatch.setattr("votequorum_ipc.trace.ring._parse_chunks", messages)
    descriptors = [os.open(path, os.O_RDONLY) for path in fake.events.paths]
    # The last message is truncated, so no sequence of chunks ends at the write pointer.
    assert WatchedRing(*descriptors, None).history(0) == []
    assert 0 < len(parsed) <= 512
