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

from .talk import Talk


@pytest.fixture
def talk() -> Iterator[Talk]:
    with Talk() as talk:
        yield talk


def watched(talk: Talk, *, is_new: bool = True) -> WatchedConnection:
    client = Client(Program(1, "test"), "votequorum")
    paths = [path for ring in (talk.requests, talk.answers, talk.events) for path in ring.paths]
    return WatchedConnection(client, [os.open(path, os.O_RDONLY) for path in paths], is_new=is_new)


def pairs(seen) -> list[tuple[int, int]]:
    """Return the node ids in the request and the response of each call."""
    calls = [each for each in seen if isinstance(each, SeenCall)]
    return [(GETINFO.decode(c.request).nodeid, GETINFO_RESPONSE.decode(c.answer).nodeid) for c in calls]


def test_pairing_survives_ring_wraparound(talk):
    connection = watched(talk)
    for first in range(0, 3000, 10):
        for nodeid in range(first, first + 10):
            talk.call(nodeid)
        assert pairs(connection.poll(1)) == [(n, n) for n in range(first, first + 10)]


def test_stalled_call_is_reported_once(talk):
    connection = watched(talk)
    talk.ask(7)
    assert not [*connection.poll(10)]
    [trouble] = connection.stalls(11)
    assert trouble.text == "no response to getinfo after 1.0 s"
    assert not [*connection.stalls(12)]
    talk.requests.read()
    talk.answer(7)
    [call] = connection.poll(13)
    assert (pairs([call]), call.seconds) == ([(7, 7)], 3)


@pytest.mark.parametrize("count", [100, 1000])
def test_overwritten_calls_are_reported(talk, count):
    """The remaining calls are still paired with the right responses."""
    connection = watched(talk)
    for nodeid in range(count):
        talk.call(nodeid)
    trouble, *calls = connection.poll(1)
    least = int(re.fullmatch(r".* is missing at least (\d+) calls?", trouble.text)[1])
    assert 0 < least <= count - len(calls)
    assert pairs(calls) == [(n, n) for n in range(count - len(calls), count)]
    talk.call(count)
    assert pairs(connection.poll(2)) == [(count, count)]


def test_existing_connection_shows_history(talk):
    for nodeid in range(5):
        talk.call(nodeid)
    talk.events.write(EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3))
    connection = watched(talk, is_new=False)
    seen = [*connection.poll(1)]
    assert pairs(seen) == [(n, n) for n in range(5)]
    assert {each.at for each in seen} == {0}
    talk.call(5)
    [call] = connection.poll(2)
    assert (call.at, pairs([call])) == (2, [(5, 5)])


def test_pending_request_defers_pairing(talk):
    talk.call(1)
    talk.ask(2)
    connection = watched(talk, is_new=False)
    assert not [*connection.poll(1)]
    talk.requests.read()
    talk.answer(2)
    assert pairs(connection.poll(2)) == [(1, 1), (2, 2)]


def test_deferred_call_gets_no_old_response(talk):
    """qdevice_register has left the request ring, but its response waits for the cluster."""
    talk.call(1)
    talk.requests.write(QDEVICE_REGISTER.encode(name="device"))
    talk.requests.read()
    assert not pairs(watched(talk, is_new=False).poll(1))


def test_unread_events_are_reported(talk):
    """The report stops when the client makes progress."""
    connection = watched(talk)
    event = EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3)
    talk.events.write(event)
    talk.events.write(event)
    assert all(isinstance(each, SeenEvent) for each in connection.poll(1))
    assert not [*connection.stalls(1)]
    [trouble] = connection.stalls(2)
    assert trouble.text == "does not read its events: 2 unread"
    talk.events.read()
    assert not [*connection.stalls(3)]


def test_full_event_ring_warns_of_memory(talk):
    connection = watched(talk)
    while talk.events.write(EXPECTEDVOTES_NOTIFICATION.encode(context=0, expected_votes=3)):
        pass
    [*connection.poll(1), *connection.stalls(1)]
    [trouble] = connection.stalls(2)
    assert "corosync queues further events in memory" in trouble.text


@pytest.mark.parametrize("size", [0, 2])
def test_truncated_ring_header_raises(talk, size):
    connection = watched(talk)
    talk.call()
    os.truncate(talk.requests.paths[0], size)
    with pytest.raises(MessageError, match="ring header"):
        [*connection.poll(1)]


GARBAGE = {
    "ones": b"\xff" * 6400,
    "chunk magic": b"\xa1" * 6400,
    **{f"seed {seed}": random.Random(seed).randbytes(6400) for seed in range(3)},
}


def overwrite(talk: Talk, file: int, garbage: bytes) -> None:
    """Overwrite the start of the header (0) or data (1) file of each ring."""
    for ring in (talk.requests, talk.answers, talk.events):
        with Path(ring.paths[file]).open("r+b") as stream:
            stream.write(garbage)


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_ring_header_raises(talk, garbage):
    connection = watched(talk)
    talk.call()
    overwrite(talk, 0, garbage[:8])
    with pytest.raises(MessageError, match="ring header"):
        [*connection.poll(1)]


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_ring_data_is_skipped(talk, garbage):
    """The loss is reported, and the next call is traced."""
    connection = watched(talk)
    talk.call(1)
    overwrite(talk, 1, garbage)
    [trouble] = connection.poll(1)
    assert trouble.text == "the ring was overwritten, so the trace is missing at least 1 call"
    talk.call(2)
    assert pairs(connection.poll(2)) == [(2, 2)]


@pytest.mark.parametrize("garbage", GARBAGE.values(), ids=GARBAGE)
def test_corrupt_message_is_shown_as_unknown(talk, garbage, capsys):
    connection = watched(talk)
    talk.events.write(garbage[:64])
    [event] = connection.poll(1)
    for report in (TraceLines(), TraceObjects(), TraceSummary()):
        report.show(event)
        report.finish()
    line, as_json, _, summary = capsys.readouterr().out.splitlines()
    assert line.endswith("< votequorum.unknown message")
    assert json.loads(as_json)["fields"] is None
    assert summary.split() == ["1", "0", "test", "votequorum.unknown", "message"]


def test_history_scan_is_bounded(talk, monkeypatch):
    """A client must not be able to slow down the scan with forged chunks."""
    invented = struct.pack("=II16x", 16, CHUNK_COMMITTED)
    Path(talk.events.paths[1]).write_bytes((bytes(4) + invented * 512)[:-4])
    parsed = []

    def messages(raw, start):
        found = _parse_chunks(raw, start)
        parsed.extend(found[0])
        return found

    monkeypatch.setattr("votequorum_ipc.trace.ring._parse_chunks", messages)
    descriptors = [os.open(path, os.O_RDONLY) for path in talk.events.paths]
    # The last message is truncated, so no sequence of chunks ends at the write pointer.
    assert WatchedRing(*descriptors, None).history(0) == []
    assert 0 < len(parsed) <= 512
